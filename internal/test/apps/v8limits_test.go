package apps

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const limitsFile = "testdata/v8-limits.toml"

// appLimits says where an app differs on V8.
type appLimits struct {
	Refused string              `toml:"refused"` // a text in the error of the deploy
	Differ  map[string][]string `toml:"differ"`  // the titles of requests, by a text of their limit in the manual
}

func loadLimits(t *testing.T) map[string]appLimits {
	var file struct {
		Apps map[string]appLimits `toml:"app"`
	}
	_, err := strict.Decode(limitsFile, []byte(readFile(t, limitsFile)), &file)
	check(t, err)
	return file.Apps
}

func (l appLimits) titles() []string { return slices.Concat(slices.Collect(maps.Values(l.Differ))...) }

func TestManualListsEveryKnownDifferenceOfV8(t *testing.T) {
	_, section, _ := strings.Cut(readFile(t, docsDir+"write/v8.md"), "\n## Limits\n")
	for name, limits := range loadLimits(t) {
		for text := range limits.Differ {
			if !strings.Contains(section, text) {
				t.Errorf("%s: the limits in docs/write/v8.md do not mention %q", name, text)
			}
		}
	}
}
