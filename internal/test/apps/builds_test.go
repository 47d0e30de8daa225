package apps

import (
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// maxBuildCost is the fuel that a request to a bundled app may use, relative to the same request to its source.
const maxBuildCost = 1.5

// compareBuilds deploys each build of an app whose source has just been replayed.
func (s *suite) compareBuilds(t *testing.T, source *app, requests []request, want []string) {
	for _, file := range source.Builds {
		t.Run(file, func(t *testing.T) {
			built := *source
			built.Entry = file
			built.prepare(t, s)
			out := s.replay(t, &built, requests, want)
			if !built.withoutHooks && strings.Contains(out, "the warm-up request") {
				t.Errorf("the deploy warns about the warm-up:\n%s", tail(out))
			}

			for path, fuel := range built.fuel {
				ratio := fuel / source.fuel[path]
				t.Logf("%s uses %.0f fuel, %.2f times that of the source", path, fuel, ratio)
				if fuel == 0 || ratio > maxBuildCost {
					t.Errorf("%s: want a receipt, and at most %v times the fuel of the source", path, maxBuildCost)
				}
			}
		})
	}
}

var fuelPattern = regexp.MustCompile(`fuel=(\d+)`)

// receiptFuel returns 0 unless the function has receipt = "full".
func receiptFuel(resp *http.Response) float64 {
	m := fuelPattern.FindStringSubmatch(resp.Header.Get("Perigee-Receipt"))
	if m == nil {
		return 0
	}
	fuel, _ := strconv.ParseFloat(m[1], 64) // it consists of digits
	return fuel
}
