package group

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// After a restore, the primary takes writes while its replicas are still being copied.
func TestReplicationPromisesNoCopyThatIsBehind(t *testing.T) {
	for want, others := range map[string][]perigee.Replica{
		"only on the primary's disk":    {{Node: "b"}, {Node: "c"}},
		"while the replicas change":     {{Node: "b", Current: true}, {Node: "c"}},
		"until a third node is allowed": {{Node: "b", Current: true}},
	} {
		r := perigee.Replication{Guarantee: perigee.GuaranteeStandby, Primary: "a", Replicas: append([]perigee.Replica{{Node: "a", Current: true}}, others...)}
		if got := r.String(); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
