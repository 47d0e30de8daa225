package image

import (
	"testing"

	"github.com/moby/patternmatcher"
)

func TestIncludeOverridesDockerIgnore(t *testing.T) {
	patterns, err := patternmatcher.New([]string{"**/dist", "node_modules*"})
	if err != nil {
		t.Fatal(err)
	}
	d := &dockerIgnore{patterns: patterns, included: []string{"node_modules", "dist/server"}}

	for name, want := range map[string]bool{
		"node_modules/a/dist/b": false,
		"dist":                  false,
		"dist/server/a":         false,
		"dist/other":            true,
		"node_modules.old":      true,
	} {
		if got := d.lists(name); got != want {
			t.Errorf("%s is left out: %v, want %v", name, got, want)
		}
	}
}
