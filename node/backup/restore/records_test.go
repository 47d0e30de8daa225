package restore

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/textforms"
)

func TestStateImportParsesJSONLinesAndNamesLineOfInvalidEntry(t *testing.T) {
	second := func(text string) (string, error) {
		r := newImportReader(strings.NewReader("\ufeff{\"key\": \"a\",\r\n \"value\": \"\"}\r\n\n" + text))
		if _, err := r.next(); err != nil {
			t.Fatal(err)
		}
		e, err := r.next()
		return e.Key + "=" + string(e.Data()), err
	}
	for text, want := range map[string]string{
		`{"Key":"k","VALUE":"\ud83d\ude00\ufffd"}`: "k=😀\ufffd",
		`{"key":"k","value":"\\ud83d"}`:            `k=\ud83d`,
		`{"key":"k","value":null,"base64":"/w=="}`: "k=\xff",
		`{"key":"k","base64":""}`:                  "k=",
	} {
		if got, err := second(text); got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		`{"key":"k","val":"new"}`:                 `field "val"`,
		`{"key":"k","value":null}`:                "exactly one",
		`{"key":"k","value":"a","base64":"YQ=="}`: "exactly one",
		`{"key":"k","value":"a","Value":"b"}`:     "repeated",
		`{"key":"k","value":7}`:                   `field "value"`,
		`{"key":"k","base64":"*"}`:                `field "base64"`,
		`{"key":"k","value":"\uD83Dx"}`:           "surrogate",
		`{"key":"k","value":"","type":"a\nb"}`:    "control character",
		"{\"key\":\"M\xfcller\",\"value\":\"1\"}": "invalid UTF-8",
		`{"value":"a"}`:                           `"key" must`,
		`{"key":"k","value":"a`:                   "invalid JSON",
		`{"key":"k","value":"","deleted":true}`:   "cannot have a value",
		`null`:                                    "expected an object",
	} {
		if _, err := second(text); err == nil || !strings.HasPrefix(err.Error(), "line 4: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want line 4 and %q", text, err, want)
		}
	}
	if _, err := second(" "); err != io.EOF {
		t.Errorf("at the end: %v", err)
	}
}

func TestStateImportReadsEveryEncoding(t *testing.T) {
	for form, b := range textforms.Of(`{"key":"größe","value":"😀"}` + "\n" + `{"key":"binary","base64":"//5hAA=="}` + "\n") {
		r := newImportReader(bytes.NewReader(b))
		for _, want := range []string{"größe=😀", "binary=\xff\xfea\x00"} {
			if e, err := r.next(); err != nil || e.Key+"="+string(e.Data()) != want {
				t.Errorf("%s: got %q=%q, %v, want %q", form, e.Key, e.Data(), err, want)
			}
		}
		if _, err := r.next(); err != io.EOF {
			t.Errorf("%s: got %v after the last record", form, err)
		}
	}
}
