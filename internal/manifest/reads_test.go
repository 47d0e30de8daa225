package manifest

import (
	"encoding/json"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestOnlyFunctionsOnV8LoseTheirLeaseToATCPRule(t *testing.T) {
	var m perigee.Manifest
	if err := json.Unmarshal([]byte(`{"state": {"cart": {}}}`), &m); err != nil {
		t.Fatal(err)
	}

	for _, tc := range []struct {
		runtime, rule string
		leases        bool
	}{
		{"v8", "tcp://db.test:5432", false},
		{"v8", "https://api.test", true},
		{"wasm", "tcp://db.test:5432", true},
	} {
		m.Runtime, m.Outbound = tc.runtime, []string{tc.rule}
		if got := ReadsUnderLease(&m); got != tc.leases {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
