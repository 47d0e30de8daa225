package strict

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// saved returns a text in the encodings in which editors save it.
func saved(text string) map[string][]byte {
	forms := map[string][]byte{
		"as it is": []byte(text), "byte order mark": []byte("\ufeff" + text),
		"line ends of Windows": []byte(strings.ReplaceAll(text, "\n", "\r\n")),
	}
	for name, order := range map[string]binary.AppendByteOrder{"UTF-16LE": binary.LittleEndian, "UTF-16BE": binary.BigEndian} {
		for _, u := range utf16.Encode([]rune("\ufeff" + text)) {
			forms[name] = order.AppendUint16(forms[name], u)
		}
	}
	return forms
}

func TestWindowsEncodingsAreDecoded(t *testing.T) {
	for form, b := range saved("name = \"größe 😀\"\ncount = 3\n") {
		path := filepath.Join(t.TempDir(), "f.toml")
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		b, err := ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		var v sample
		if _, err := Decode(path, b, &v); err != nil || v.Name != "größe 😀" || v.Count != 3 {
			t.Errorf("%s: %+v, %v", form, v, err)
		}
	}
	if got := NormalizeEncoding([]byte("\xff\xfea\x00b")); string(got) != "a" {
		t.Errorf("half a character at the end: %q", got)
	}
}

func TestStrayCharactersAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"\u00a0name = 'a'":             "no-break space",
		"name\u00a0= 'a'":              "no-break space",
		"name =\u00a0'a'":              "no-break space",
		"name = 'a'\u00a0# b":          "no-break space",
		"# ü\r\nlist = [1,\u00a02]":    "no-break space",
		"list = [1\u00a0]":             "no-break space",
		"name = 'ü'\ntable = {\u00a0}": "no-break space",
		"name = “a”":                   "typographic quote “",
	} {
		var v struct {
			Name  string         `toml:"name"`
			List  []int          `toml:"list"`
			Table map[string]int `toml:"table"`
		}
		_, own := Decode("a.toml", []byte(text), &v)
		for _, err := range []error{own, DecodeThirdPartyTOML("a.toml", []byte(text), &v)} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, want %q", text, err, want)
			}
		}
	}
}
