package once

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// A job outlasts the default timeout and the lease of its message, while its primary moves and a deploy replaces its revision.
func TestLongJobRunsOnce(t *testing.T) {
	need.Long(t)
	t.Parallel()

	var started, finished atomic.Int32
	release := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("POST /done", func(http.ResponseWriter, *http.Request) { finished.Add(1) })
	mux.HandleFunc("POST /wait", func(_ http.ResponseWriter, r *http.Request) {
		started.Add(1)
		select {
		case <-release:
		case <-r.Context().Done():
		}
	})
	s := &shop{project: "testdata/job", api: httptest.NewServer(mux)}
	t.Cleanup(s.api.Close)
	s.Cluster = clustertest.Start(t, devcluster.Config{
		Regions:        []perigee.Region{"fra", "wdc", "syd"},
		NoLatency:      true,
		CodeDir:        enginetest.CodeDir(t),
		OutboundAllow:  []string{s.api.Listener.Addr().String()},
		CanaryDuration: 500 * time.Millisecond,
	})
	s.deploy(t, admin.DeployOptions{}, perigee.Cache{})
	primary := s.settle(t)

	for path, want := range map[string]int{"/ship": http.StatusForbidden, "/order": http.StatusAccepted} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, path, nil)
		must(t, err)
		resp, err := s.Operator().Invoke(t.Context(), "shop", r)
		must(t, err)
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Fatalf("POST %s: status %d, want %d", path, resp.StatusCode, want)
		}
	}
	poll.Within(t, patience, "the job's start", func() bool { return started.Load() > 0 })
	time.Sleep(10 * time.Second) // the job must be old enough to hold a lease, also on a busy machine

	for _, m := range s.Members() {
		if m != primary {
			must(t, s.Operator().MoveState(t.Context(), "shop", m.Node().ID()))
			break
		}
	}
	s.deploy(t, admin.DeployOptions{}, perigee.Cache{})
	time.Sleep(time.Duration(perigee.DefaultTimeout))

	close(release)
	poll.Within(t, patience, "the job's end", func() bool { return finished.Load() > 0 })
	if started.Load() != 1 {
		t.Errorf("the job ran %d times", started.Load())
	}
}
