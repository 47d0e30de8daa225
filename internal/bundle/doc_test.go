package bundle

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/gendoc"
)

// TestDocListsEveryManifestKey generates the tables of docs/reference/manifest.md. The keys, their types and their defaults
// come from the code, and each key must have exactly one description.
func TestDocListsEveryManifestKey(t *testing.T) {
	undescribed := map[string]reflect.Value{}
	collectManifestKeys(undescribed, "", reflect.ValueOf(DefaultManifest()))

	var doc strings.Builder
	for _, section := range referenceSections {
		fmt.Fprintf(&doc, "\n## %s\n\n%s\n\n| Key | Description | Valid values |\n|---|---|---|\n", section.heading, section.intro)
		for _, key := range section.keys {
			path := section.prefix + key.name
			value, ok := undescribed[path]
			if !ok {
				t.Fatalf("%s is described twice, or is not a key", path)
			}
			delete(undescribed, path)

			if !value.IsZero() && value.Kind() != reflect.Struct {
				key.meaning += fmt.Sprintf(" The default is `%v`.", value)
			}
			if tableGuides[path] != "" {
				key.meaning += " Its keys are " + takeKeysOfGuide(t, undescribed, path) + "."
			}
			fmt.Fprintf(&doc, "| `%s` | %s | %s |\n", key.name, key.meaning, cmp.Or(key.values, describeKeyType(value.Type())))
		}
	}

	for path := range undescribed {
		t.Errorf("describe %s in referencekeys_test.go", path)
	}
	gendoc.Check(t, "../../docs/reference/manifest.md", doc.String())
}

// collectManifestKeys adds the keys of a table and of those inside it, with their values. The path of sql.NAME.size is sql.size.
func collectManifestKeys(keys map[string]reflect.Value, prefix string, table reflect.Value) {
	for field, value := range table.Fields() {
		name := field.Tag.Get("toml")
		if name == "" || name == "-" {
			continue
		}

		inner := value
		switch value.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			inner = reflect.Zero(field.Type.Elem())
		}
		isTable := inner.Kind() == reflect.Struct
		if isTable && value.Kind() == reflect.Slice {
			name += "[]"
		}
		keys[prefix+name] = value

		repeatsOtherKeys := name == "environments" || name == "ratelimit"
		if isTable && !repeatsOtherKeys {
			collectManifestKeys(keys, prefix+name+".", inner)
		}
	}
}

// takeKeysOfGuide removes a table's keys from keys, checks that its guide mentions them, and returns them as a list.
func takeKeysOfGuide(t *testing.T, keys map[string]reflect.Value, table string) string {
	t.Helper()
	guide, err := os.ReadFile("../../docs/" + tableGuides[table])
	if err != nil {
		t.Fatal(err)
	}

	var names []string
	for _, path := range slices.Sorted(maps.Keys(keys)) {
		name, ok := strings.CutPrefix(path, table+".")
		if !ok {
			continue
		}
		delete(keys, path)
		names = append(names, "`"+name+"`")

		word := strings.TrimSuffix(name[strings.LastIndexByte(name, '.')+1:], "[]")
		if !strings.Contains(string(guide), word) {
			t.Errorf("docs/%s lacks %s", tableGuides[table], path)
		}
	}
	return strings.Join(names, ", ")
}

func describeKeyType(typ reflect.Type) string {
	switch typ {
	case reflect.TypeFor[perigee.Bytes]():
		return "A size"
	case reflect.TypeFor[perigee.Duration]():
		return "A duration"
	}

	switch typ.Kind() {
	case reflect.Pointer:
		return describeKeyType(typ.Elem())
	case reflect.Bool:
		return "`true` or `false`"
	case reflect.String:
		return "A string"
	case reflect.Slice:
		return "A list"
	case reflect.Struct, reflect.Map:
		return "A table"
	default:
		return "A number"
	}
}

// TestDocExampleManifestsAreValid validates the manifests in the reference and the guides.
func TestDocExampleManifestsAreValid(t *testing.T) {
	var doc []byte
	for _, page := range []string{"reference/manifest", "deploy/deploying", "deploy/environments", "write/outbound", "write/static-sites"} {
		text, err := os.ReadFile("../../docs/" + page + ".md")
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
