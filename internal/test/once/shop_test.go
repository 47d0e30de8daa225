package once

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// patience limits every wait. It is far more than a busy machine needs.
const patience = 2 * time.Minute

// shop is a cluster that runs a project, and the API that the function calls.
type shop struct {
	*devcluster.Cluster
	project string
	api     *httptest.Server

	mu     sync.Mutex // guards visits, and the fields that the API sets in them
	visits map[string]*visit
}

func startShop(t *testing.T, regions []perigee.Region) *shop {
	s := &shop{project: "testdata/shop", visits: map[string]*visit{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /run/{id}/{region}", s.serveRun)
	mux.HandleFunc("POST /wait/{id}", s.serveWait)
	s.api = httptest.NewServer(mux)
	t.Cleanup(s.api.Close)

	s.Cluster = clustertest.Start(t, devcluster.Config{
		Regions:        regions,
		NoLatency:      true,
		CodeDir:        enginetest.CodeDir(t),
		OutboundAllow:  []string{s.api.Listener.Addr().String()},
		CanaryDuration: 500 * time.Millisecond,
	})
	s.deploy(t, admin.DeployOptions{}, perigee.Cache{})
	return s
}

func (s *shop) serveRun(_ http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.visits[r.PathValue("id")]
	v.runs = append(v.runs, perigee.Region(r.PathValue("region")))
}

func (s *shop) serveWait(_ http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	v := s.visits[r.PathValue("id")]
	s.mu.Unlock()

	v.arrived.Store(true)
	select {
	case <-v.released:
	case <-r.Context().Done():
	}
}

// runsOf returns the region of each run so far.
func (s *shop) runsOf(v *visit) []perigee.Region {
	s.mu.Lock()
	defer s.mu.Unlock()
	return v.runs
}

// deploy returns when the rollout of a new revision begins.
func (s *shop) deploy(t *testing.T, options admin.DeployOptions, cache perigee.Cache) {
	p, err := project.Load(inputs.Copy(t, s.project), project.Options{})
	must(t, err)
	archive, err := p.Pack(nil)
	must(t, err)
	body := archive.Open()
	defer body.Close()

	m := p.Manifest
	m.Env, m.Outbound, m.Cache = map[string]string{"API": s.api.URL}, []string{s.api.URL}, cache
	m.Placement.Warm = map[string]int{}
	for _, member := range s.Members() {
		m.Placement.Warm[string(member.Region())] = 1
	}

	options.Force = true
	_, err = s.Operator().DeployWith(t.Context(), options, m, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	must(t, err)
}

// settle starts any stopped node, waits until all have the function and its data, and returns the primary.
func (s *shop) settle(t *testing.T) (primary *devcluster.Member) {
	must(t, devcluster.NewFaults(s.Cluster).Repair(t.Context()))
	must(t, s.WaitInSync(t.Context()))
	poll.NoError(t, patience, "all replicas", func() error {
		fn, _, err := s.Operator().Function(t.Context(), "shop")
		if err != nil || !fn.Ready() || fn.Rollout != nil {
			return fmt.Errorf("the function is not ready: %+v, %v", fn, err)
		}

		stores, err := s.Operator().State(t.Context(), "shop")
		home := stores.Primaries["shop"]
		if err != nil || currentVoters(home.Replication) < len(s.Members()) {
			return fmt.Errorf("the data is not replicated: %+v, %v", home.Replication, err)
		}
		primary = s.Member(home.Node)
		return nil
	})
	return primary
}

func currentVoters(r *perigee.Replication) (n int) {
	if r == nil || r.Changing {
		return 0
	}
	for _, replica := range r.Replicas {
		if replica.Voter && replica.Current {
			n++
		}
	}
	return n
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
