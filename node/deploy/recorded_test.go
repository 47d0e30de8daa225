package deploy

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee"
)

// scriptedReplica responds with its statuses in order, and then repeats the last.
type scriptedReplica struct {
	statuses []int
	requests int
}

func (s *scriptedReplica) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.WriteHeader(s.statuses[min(s.requests, len(s.statuses)-1)])
	s.requests++
	return w.Result(), nil
}

func TestDeploySucceedsOnlyOnceAReplicaHasItsRecords(t *testing.T) {
	type nodes = []perigee.NodeID
	for _, tt := range []struct {
		name     string
		stored   nodes
		statuses []int
		requests int // -1 = the deploy fails
	}{
		{"the replica acknowledged them", nodes{"ams-1", "fra-1"}, []int{503}, 0},
		{"they arrive late", nodes{"ams-1", "lon-1"}, []int{503, 503, 200}, 3},
		{"they never arrive", nodes{"ams-1"}, []int{503}, -1},
		{"only another replica has them", nodes{"ams-1", "fra-2"}, []int{503}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			replica := &scriptedReplica{statuses: tt.statuses}
			d := &Deployer{cfg: Config{Control: func(perigee.NodeID) http.RoundTripper { return replica }}}
			fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{ID: "0123456789ab"}}
			err := d.awaitRecordsOnReplica(t.Context(), fn, "fra-1", nodes{"fra-1", "fra-2"}, tt.stored)
			if tt.requests < 0 {
				if err == nil || !strings.Contains(err.Error(), "is recorded, but its replica fra-1") {
					t.Errorf("%s: %v", tt.name, err)
				}
			} else if err != nil || replica.requests != tt.requests {
				t.Errorf("%s: %d requests, want %d: %v", tt.name, replica.requests, tt.requests, err)
			}
		})
	}
}
