package wrangler

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

var update = flag.Bool("update", false, "download the pinned Wrangler, and rewrite "+schemaKeysFile)

const (
	pinnedWrangler = "wrangler@4.178.0"
	schemaKeysFile = "testdata/schema-keys.txt"
)

func TestEveryKeyOfWranglersSchemaHasADecision(t *testing.T) {
	if *update {
		write(t, schemaKeysFile, pinnedWrangler+"\n"+strings.Join(downloadSchemaKeys(t), "\n")+"\n")
	}
	text, err := os.ReadFile(schemaKeysFile)
	if err != nil {
		t.Fatal(err)
	}
	keys := strings.Fields(string(text))
	if keys[0] != pinnedWrangler || !slices.Contains(keys, "d1_databases.jurisdiction") {
		t.Fatalf("%s is not from %s: run this test with -update", schemaKeysFile, pinnedWrangler)
	}

	for _, key := range keys[1:] {
		// These two are replaced by the keys below them before the tables apply.
		if key != "env" && key != "previews" && !hasDecision(strings.Split(key, ".")) {
			t.Errorf("%s has no decision: add it to knownKeys or unsupportedBindings", key)
		}
	}

	for _, key := range []string{"invented", "assets.invented", "exports.*.invented"} {
		if hasDecision(strings.Split(key, ".")) {
			t.Errorf("%s has a decision", key)
		}
	}
}

// hasDecision reports whether a rule names a key, or covers a table that contains it.
func hasDecision(key []string) bool {
	if _, isRefused := unsupportedBindings[key[0]]; isRefused {
		return true
	}

	var rule strict.Rule = knownKeys
	for _, name := range key {
		table, isTable := rule.(strict.Table)
		if !isTable {
			break
		}
		_, coversAll := table["*"]
		var listed bool
		if rule, listed = table.Lookup(name); !listed && !coversAll {
			return false
		}
	}
	return true
}

// schema is the part of JSON Schema that names keys.
type schema struct {
	Ref                     string `json:"$ref"`
	AnyOf, AllOf, OneOf     []*schema
	Items                   *schema
	AdditionalProperties    *schema
	Properties, Definitions map[string]*schema
}

func (s *schema) UnmarshalJSON(text []byte) error {
	if !bytes.HasPrefix(text, []byte("{")) { // true or false
		return nil
	}
	type fields schema
	return json.Unmarshal(text, (*fields)(s))
}

func downloadSchemaKeys(t *testing.T) (keys []string) {
	dir := t.TempDir()
	for _, args := range [][]string{
		{"npm", "pack", pinnedWrangler},
		{"tar", "xzf", strings.Replace(pinnedWrangler, "@", "-", 1) + ".tgz", "package/config-schema.json"},
	} {
		c := exec.Command(args[0], args[1:]...)
		c.Dir = dir
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", args, err, out)
		}
	}
	var root schema
	text, err := os.ReadFile(filepath.Join(dir, "package", "config-schema.json"))
	if err != nil || json.Unmarshal(text, &root) != nil {
		t.Fatalf("cannot read the schema: %v", err)
	}

	var walk func(s *schema, prefix string, open []string)
	walk = func(s *schema, prefix string, open []string) {
		// An environment repeats the top level, and so do the values under previews.
		if s == nil || prefix == "env." || (strings.HasPrefix(prefix, "previews.") && prefix != "previews.") {
			return
		}
		if name, _ := url.PathUnescape(path.Base(s.Ref)); s.Ref != "" && !slices.Contains(open, name) {
			walk(root.Definitions[name], prefix, append(slices.Clip(open), name))
		}
		for _, part := range slices.Concat(s.AnyOf, s.AllOf, s.OneOf, []*schema{s.Items}) {
			walk(part, prefix, open)
		}
		for name, value := range s.Properties {
			keys = append(keys, strings.TrimPrefix(prefix+name, "previews."))
			walk(value, fmt.Sprint(prefix, name, "."), open)
		}
		walk(s.AdditionalProperties, prefix+"*.", open)
	}
	walk(&root, "", nil)
	slices.Sort(keys)
	return slices.Compact(keys)
}
