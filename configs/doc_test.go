package configs

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/gendoc"
)

// TestDocListsAllSettings generates the tables of docs/reference/config.md from node.toml. TestSampleConfigShowsEveryDefault
// checks that node.toml has every setting with its default and a comment.
func TestDocListsAllSettings(t *testing.T) {
	typeNames := map[string]string{
		"string": "string", "[]string": "list of strings", "bool": "boolean", "int": "integer", "perigee.Bytes": "size", "perigee.Duration": "duration",
		"[]configs.S3Service": "list of tables",
	}
	types := map[string]string{}
	for field := range reflect.TypeFor[Node]().Fields() {
		types[field.Tag.Get("toml")] = typeNames[field.Type.String()]
	}
	for field := range reflect.TypeFor[Containers]().Fields() {
		types["containers."+field.Tag.Get("toml")] = typeNames[field.Type.String()]
	}
	entry := regexp.MustCompile(`(?m)^# --- (.+) ---$|^# (.+(?:\n# .+)*)\n([\w.]+) = (.+)$`)
	page := regexp.MustCompile(`docs/(\w+/([\w-]+\.md))`)
	var doc strings.Builder
	for _, m := range entry.FindAllStringSubmatch(string(sample), -1) {
		heading, comment, key, value := m[1], m[2], m[3], m[4]
		if heading != "" {
			fmt.Fprintf(&doc, "\n## %s\n\n| Setting | Type | Default | Description |\n|---|---|---|---|\n", heading)
			continue
		}
		if types[key] == "" {
			t.Errorf("add the type of %s to typeNames", key)
		}
		description := page.ReplaceAllString(strings.ReplaceAll(comment, "\n#", ""), "[$2](../$1)")
		fmt.Fprintf(&doc, "| `%s` | %s | `%s` | %s |\n", key, types[key], value, description)
	}
	gendoc.Check(t, "../docs/reference/config.md", doc.String())
}
