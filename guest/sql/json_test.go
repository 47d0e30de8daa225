package sql

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

func FuzzRequestMatchesPackageJSON(f *testing.F) {
	for _, text := range []string{"", "SELECT '\"\\'\r\n\t\x00\x1f\x7f", "é\u2028<😀", "a\xff\xfe\xe2\x82"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		values := []json.RawMessage{[]byte("1"), []byte(`{"blob":""}`)}
		r := request{
			Statement:   boundStatement{SQL: text, Params: values, Named: map[string]json.RawMessage{"a": values[0], "b" + text: values[1]}},
			Connection:  text,
			Transaction: true,
			Pragmas:     map[string]int{"a": -1, "b": 1},
			Types:       true,
		}
		reference, _ := json.Marshal(map[string]any{
			"statements": []any{map[string]any{"sql": text, "params": values, "named": r.Statement.Named}},
			"connection": text, "transaction": true, "pragmas": r.Pragmas, "types": true,
		})

		var got, want any
		_ = json.Unmarshal(reference, &want)
		if err := json.Unmarshal(r.appendJSON(nil), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %s, want %s: %v", r.appendJSON(nil), reference, err)
		}
	})
}

const sampleResponse = `{"results":[{"columns":["a\"]","\u00e9"],"types":["","TEXT"],"other":[{"a":"}\\"},[]],
	"rows":[[-1.5e+300,"a\\"],[null,{"blob":"AA=="}], [ 9e999 , "],[\"" ]],"changes":2,"last_row_id":-9007199254740993,"duration_ms":0.1},
	{"columns":null,"rows":[]}],"error":{"message":"a","code":1},"transaction":true,"snapshot":true,"pragmas":{"query_only":1},"size":4096}` + "\n"

func TestResponseIsReadCompletely(t *testing.T) {
	want := response{
		Results: []result{{
			Columns:   []string{`a"]`, "é"},
			Types:     []string{"", "TEXT"},
			Rows:      [][]json.RawMessage{{[]byte("-1.5e+300"), []byte(`"a\\"`)}, {[]byte("null"), []byte(`{"blob":"AA=="}`)}, {[]byte("9e999"), []byte(`"],[\""`)}},
			Changes:   2,
			LastRowID: -9007199254740993,
		}, {}},
		Error:       &Error{Message: "a", Code: 1},
		Transaction: true,
		Snapshot:    true,
		Pragmas:     map[string]int{"query_only": 1},
	}
	if got, err := parseResponse([]byte(sampleResponse)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestIncompleteResponseIsRefused(t *testing.T) {
	bodies := []string{"no such host\n", "[]", `{"results":[{"changes":"1"}]}`, `{"results":[{"rows":[[1,]]}]}`, "{}{}"}
	for end := range len(strings.TrimSpace(sampleResponse)) {
		bodies = append(bodies, sampleResponse[:end])
	}
	for _, body := range bodies {
		if _, err := parseResponse([]byte(body)); err == nil {
			t.Errorf("%q was accepted", body)
		}
	}
}

func FuzzResponseNeverPanics(f *testing.F) {
	f.Add(sampleResponse)
	f.Fuzz(func(_ *testing.T, body string) {
		_, _ = parseDeclarations([]byte(body))
		answer, err := parseResponse([]byte(body))
		if err != nil {
			return
		}
		for _, r := range answer.Results {
			for _, row := range r.Rows {
				for _, raw := range row {
					_, _ = decode(raw)
				}
			}
		}
	})
}
