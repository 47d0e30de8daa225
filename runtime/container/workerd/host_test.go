package workerd

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestOnlyTheEarliestScriptsWithTCPGetAnotherFlag(t *testing.T) {
	onInstance := []string{"workers_api_getters_setters_on_instance"}
	for _, tc := range []struct {
		date, rule  string
		flags, want []string
	}{
		{"2022-01-30", "tcp://db.test:5432", nil, []string{"workers_api_getters_setters_on_prototype"}},
		{"2022-01-30", "tcp://db.test:5432", onInstance, onInstance},
		{"2022-01-30", "https://api.test", nil, nil},
		{"2022-01-31", "tcp://db.test:5432", nil, nil},
	} {
		if got := HostFlags(tc.flags, tc.date, &perigee.Manifest{Outbound: []string{tc.rule}}); !slices.Equal(got, tc.want) {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}

func TestOnlyFramesOfTheHostAreHidden(t *testing.T) {
	for line, want := range map[string]bool{
		"    at async handle (file:///bundle/main.js:40:22)": true,
		"    at timers.js:29:17":                             true,
		"    at Object.fetch (source.js:933:14)":             false,
		"    at click (https://app.test/main.js:1:2)":        false,
		"failed at main.js:29:17":                            false,
	} {
		if got := IsHostFrame([]byte(line)); got != want {
			t.Errorf("%q: got %v", line, got)
		}
	}
}
