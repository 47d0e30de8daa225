package strict

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/perigee-edge/perigee/internal/test/textforms"
)

func TestWindowsEncodingsAreDecoded(t *testing.T) {
	for form, b := range textforms.Of("name = \"größe 😀\"\ncount = 3\n") {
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
}

func TestBytesWithoutByteOrderMarkAreUnchanged(t *testing.T) {
	for _, text := range []string{"", "a", "\xff", "\xef\xbb", "M\xfcller\r\n", "a\x00b\x00", "a\ufeff", strings.Repeat("\x00\xff\xfe", 5000)} {
		streamed, err := io.ReadAll(NewTextReader(iotest.OneByteReader(strings.NewReader(text))))
		if whole := NormalizeEncoding([]byte(text)); string(whole) != text || string(streamed) != text || err != nil {
			t.Errorf("%.20q became %.20q, and as a stream %.20q, %v", text, whole, streamed, err)
		}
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
