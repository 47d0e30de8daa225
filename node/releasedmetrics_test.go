package node

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestReleasedMetricsAreStillRegistered(t *testing.T) {
	registered, _ := described(t, newSingle(t).metricsRegistry)
	for _, file := range []string{"metrics.txt", "259d872/metrics.txt", "380a7d85/metrics.txt", "ddfab048/metrics.txt"} {
		recorded, err := os.ReadFile("../internal/test/compat/testdata/surface/" + file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(recorded)) {
			name := strings.TrimSpace(line)
			if strings.Contains(name, " ") { // a type or label, which api-kept.sh checks
				continue
			}
			if !slices.ContainsFunc(registered, func(m metric) bool { return m.name == name }) {
				t.Errorf("%s lists %s, which is no longer registered", file, name)
			}
		}
	}
}
