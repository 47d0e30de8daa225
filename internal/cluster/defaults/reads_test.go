package defaults

import (
	"encoding/json"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestOnlyNewFunctionsOnV8LoseTheirLeaseToATCPRule(t *testing.T) {
	var m perigee.Manifest
	if err := json.Unmarshal([]byte(`{"state": {"cart": {}}}`), &m); err != nil {
		t.Fatal(err)
	}

	for _, tc := range []struct {
		runtime, release, rule string
		leases                 bool
	}{
		{"v8", "0.8", "tcp://db.test:5432", false},
		{"v8", "0.8", "https://api.test", true},
		{"v8", "0.7", "tcp://db.test:5432", true},
		{"wasm", "0.8", "tcp://db.test:5432", true},
	} {
		m.Runtime, m.Compatibility, m.Outbound = tc.runtime, tc.release, []string{tc.rule}
		if got := ReadsUnderLease(&m); got != tc.leases {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
