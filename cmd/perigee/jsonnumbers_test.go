package main

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestJSONOutputPrintsSizesAndDurationsAsNumbers(t *testing.T) {
	type load struct {
		Memory perigee.Bytes    `json:"memory"`
		RTT    perigee.Duration `json:"rtt,omitempty"`
	}
	type status struct {
		*load
		Bytes   perigee.Bytes            `json:"bytes"`
		Clock   *perigee.Offset          `json:"clock,omitempty"`
		ByNode  map[perigee.NodeID]load  `json:"by_node,omitempty"`
		Sizes   map[string]perigee.Bytes `json:"sizes,omitempty"`
		Text    any                      `json:"text,omitempty"`
		Timeout perigee.Duration         `json:"timeout,omitempty"`
		Taken   int                      `json:"timeout_ms,omitempty"`
	}
	manifest := perigee.Manifest{Name: "f", Limits: perigee.Limits{Memory: perigee.MiB}}
	plainManifest, err := json.Marshal(manifest)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		value any
		want  string
	}{
		{nil, `null`},
		{[]status{}, `[]`},
		{[]status{{load: &load{2 * perigee.KiB, perigee.Duration(1321 * time.Microsecond)}}},
			`[{"memory":"2KiB","memory_bytes":2048,"rtt":"1.321ms","rtt_ms":1.321,"bytes":"0B","bytes_count":0}]`},
		{&status{Clock: new(perigee.Offset(-time.Second)), ByNode: map[perigee.NodeID]load{`<"a">`: {Memory: 1}}, Sizes: map[string]perigee.Bytes{"a": 1}},
			`{"bytes":"0B","bytes_count":0,"clock":"-1s","clock_ms":-1000,"by_node":{"<\"a\">":{"memory":"1B","memory_bytes":1}},"sizes":{"a":"1B"}}`},
		{status{Text: map[string]string{"memory": "1B"}, Timeout: 1, Taken: 7},
			`{"bytes":"0B","bytes_count":0,"text":{"memory":"1B"},"timeout":"1ns","timeout_ms":7}`},
		{manifest, string(plainManifest)},
	} {
		var out, compact bytes.Buffer
		if err := printJSON(&out, c.value); err != nil {
			t.Fatal(err)
		}
		if err := json.Compact(&compact, out.Bytes()); err != nil || compact.String() != c.want {
			t.Errorf("got  %s (%v)\nwant %s", &compact, err, c.want)
		}
	}
}
