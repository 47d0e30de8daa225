package node

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// A scrape omits the metrics without samples, so api-kept.sh cannot check them all. Each recorded line has a name, a type
// and the labels. The registry does not know types; they come from the page that is generated from the collectors.
func TestReleasedMetricsKeepTheirTypesAndLabels(t *testing.T) {
	t.Parallel()
	recorded, err := os.ReadFile("../internal/test/compat/testdata/surface/metrics.txt")
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	registered := make(chan *prometheus.Desc, 1000)
	newSingle(t).metricsRegistry.Describe(registered)
	close(registered)
	labels := map[string][]string{}
	for desc := range registered {
		name := descText.FindStringSubmatch(desc.String())[1]
		_, lists, _ := strings.Cut(desc.String(), "constLabels: ") // the variable labels follow
		labels[name] = strings.FieldsFunc(lists, func(r rune) bool { return strings.ContainsRune("{},=", r) })
	}
	for line := range strings.Lines(string(recorded)) {
		fields := strings.Fields(line)
		name, kind := fields[0], fields[1]
		if labels[name] == nil || !strings.Contains(string(page), "| `"+name+"` | "+kind+" |") {
			t.Errorf("%s is no longer registered as a %s", name, kind)
		}
		for _, label := range fields[2:] {
			if !slices.Contains(labels[name], label) {
				t.Errorf("%s has lost the label %s", name, label)
			}
		}
	}
}
