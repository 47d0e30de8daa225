package bundle

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// pages document the keys of those manifest tables that docs/reference/manifest.md only mentions.
var pages = map[string]string{"container": "reference/manifest.md", "placement": "deploy/placement.md", "budget": "operate/bill.md", "cache": "write/cache.md", "on[]": "write/triggers.md", "assets": "write/static-sites.md", "lambda": "start/migrate.md", "wrangler": "start/migrate.md"}

// Each key must appear once with its default, in docs/reference/manifest.md or on the page for its table.
func TestDocListsEveryManifestKey(t *testing.T) {
	doc, err := os.ReadFile("../../../docs/reference/manifest.md")
	if err != nil {
		t.Fatal(err)
	}
	const head = "name = 'a'\nwasm = 'a.wasm'\n"
	var keys []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z_.\\[\\]]+)` \\| ([^|]+) \\| [^|]+ \\| [^|]+ \\|$").FindAllStringSubmatch(string(doc), -1) {
		key, value := row[1], strings.Trim(row[2], "`")
		keys = append(keys, key)
		switch {
		case value == "none":
			if !isZero(key) {
				t.Errorf("docs/reference/manifest.md says that %s has no default", key)
			}
		case value != "required" && !strings.Contains(key, "[]"):
			m, err := ParseManifest("f.toml", []byte(fmt.Sprintf("%s%s = %s\n", head, key, value)))
			want := DefaultManifest()
			want.Name, want.Wasm = "a", "a.wasm"
			want.Limits.ExplicitTimeout = key == "limits.timeout"
			zeroValue := value == "0" || value == "false"
			if key == "startup_hooks" { // an optional key, for which nil means true
				want.StartupHooks, zeroValue = new(true), true
			}
			if err != nil || !reflect.DeepEqual(*m, want) || isZero(key) != zeroValue {
				t.Errorf("docs/reference/manifest.md says that %s is %s by default: %v", key, value, err)
			}
		}
	}
	want := slices.DeleteFunc(strict.Keys(perigee.Manifest{}), func(key string) bool {
		table, name, _ := strings.Cut(key, ".")
		if pages[table] == "" || name == "" {
			return false
		}
		name = strings.TrimSuffix(name[strings.LastIndexByte(name, '.')+1:], "[]")
		if page, err := os.ReadFile("../../../docs/" + pages[table]); err != nil || !strings.Contains(string(page), name) {
			t.Errorf("docs/%s lacks %s: %v", pages[table], key, err)
		}
		return true
	})
	slices.Sort(keys)
	slices.Sort(want)
	if !slices.Equal(keys, want) {
		t.Errorf("docs/reference/manifest.md has rows for\n%v\nthe manifest has\n%v", keys, want)
	}
}

// isZero reports whether a key is zero in the default manifest. Tables count as zero, because their keys have their own
// rows.
func isZero(key string) bool {
	v := reflect.ValueOf(DefaultManifest())
	for part := range strings.SplitSeq(key, ".") {
		part, list := strings.CutSuffix(part, "[]")
		v = v.FieldByIndex(fieldIndex(v.Type(), part))
		if list {
			return v.Len() == 0
		}
	}
	return v.IsZero() || v.Kind() == reflect.Struct
}

func fieldIndex(t reflect.Type, tag string) []int {
	for i := range t.NumField() {
		if t.Field(i).Tag.Get("toml") == tag {
			return []int{i}
		}
	}
	panic("no key " + tag)
}

// TestDocExampleManifestsAreValid validates the manifests in the reference and the guides.
func TestDocExampleManifestsAreValid(t *testing.T) {
	var doc []byte
	for _, page := range []string{"reference/manifest", "deploy/deploying", "deploy/environments", "write/outbound", "write/static-sites"} {
		text, err := os.ReadFile("../../../docs/" + page + ".md")
		if err != nil {
			t.Fatal(err)
		}
		doc = append(doc, text...)
	}
	examples := regexp.MustCompile("(?s)```toml\n(.*?)```").FindAllSubmatch(doc, -1)
	if len(examples) < 3 {
		t.Fatalf("found %d examples", len(examples))
	}
	for _, e := range examples {
		text := e[1]
		if !strings.HasPrefix(string(text), "name ") { // a fragment
			text = append([]byte("name = \"a\"\nwasm = \"a.wasm\"\n"), text...)
		}
		if _, err := ParseManifestFor("perigee.toml", text, perigee.BuiltinRegions()); err != nil {
			t.Errorf("%v in:\n%s", err, text)
		}
	}
}
