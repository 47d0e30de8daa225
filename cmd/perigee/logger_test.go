package main

import (
	"bytes"
	"testing"

	"github.com/perigee-edge/perigee/configs"
)

func TestLoggerKeepsOnlyLastValueOfRepeatedAttribute(t *testing.T) {
	var out bytes.Buffer
	log := newLogger(&out, configs.Node{LogFormat: "json"}).With("node", "fra-1").With("node", "fra-1", "function", "a")
	log.Info("m", "function", "b", "err", 1, "err", 2)
	_, line, _ := bytes.Cut(out.Bytes(), []byte(`"msg"`))
	if want := `:"m","node":"fra-1","function":"b","err":2}` + "\n"; string(line) != want {
		t.Errorf("%s, want %s", line, want)
	}
	out.Reset()
	log.WithGroup("g").Info("m", "node", "wdc-1")
	if !bytes.Contains(out.Bytes(), []byte(`"node":"fra-1","function":"a","g":{"node":"wdc-1"}}`)) {
		t.Errorf("in a group: %s", out.Bytes())
	}
}
