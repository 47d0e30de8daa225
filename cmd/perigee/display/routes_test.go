package display

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/placement"
)

func TestMeasuredResultsReplaceThePrediction(t *testing.T) {
	predicted := placement.RoutePlacement{Route: "GET /", From: "syd", Runs: "fra", Time: 266e6, Saved: 994e6}
	measured := predicted
	measured.Results = []placement.RouteResult{
		{Host: "au.test", Runs: "syd", Median: 131e6, Nearest: 131e6},
		{Host: "eu.test", Runs: "fra", Median: 300e6, Nearest: 800e6},
	}
	var out strings.Builder
	if err := Routes(&out, []placement.RoutePlacement{predicted, measured}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"fra 266 ms (predicted) 994 ms", "(au.test) syd 0.00/s none syd 131 ms -", "(eu.test) syd 0.00/s none fra 300 ms 500 ms"} {
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}
