package worker

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/egress"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// TestMain lets the test binary act as the compiler process.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "admit" {
		os.Exit(runtime.AdmitMain(os.Stdin, os.Stdout, os.Stderr, enginetest.CompilerArgs()))
	}
	os.Exit(m.Run())
}

// single is the first member of a cluster. Its replicator does not run, so tests can inspect each step.
type single struct {
	*member.Member
	*member.Cluster
	t        *testing.T
	dir      string
	store    *bundle.Store
	runtime  *runtime.Runtime
	canaries *Canaries
	secrets  *Secrets
	rep      *Replicator
	local    *Local
	closed   bool
}

func newSingle(t *testing.T) *single {
	t.Helper()
	c := member.New(t, "localhost")
	return newWorker(t, c, c.First)
}

// newWorker gives a member a replicator.
func newWorker(t *testing.T, c *member.Cluster, m *member.Member) *single {
	t.Helper()
	s := &single{Member: m, Cluster: c, t: t, dir: t.TempDir()}
	s.open()
	t.Cleanup(s.close)
	return s
}

// open creates the replicator and its dependencies, or reopens them after close.
func (s *single) open() {
	s.t.Helper()
	s.closed = false
	must := func(err error) {
		s.t.Helper()
		if err != nil {
			s.t.Fatal(err)
		}
	}
	var err error
	s.store, err = bundle.OpenStore(vfs.OS{}, filepath.Join(s.dir, "bundles"))
	must(err)
	s.runtime, err = runtime.New(runtime.Config{Dir: filepath.Join(s.dir, "code"), Admit: []string{os.Args[0], "admit"}, Logger: s.Log})
	must(err)
	out, err := egress.New(egress.Config{Logger: s.Log})
	must(err)
	s.canaries, err = OpenCanaries(filepath.Join(s.dir, "trials"), DefaultCanaryTime, s.Log)
	must(err)
	disk := NewDisk(vfs.OS{}, s.dir, DefaultReserve, s.Log)
	disk.Look()
	plans := &Plans{}
	s.secrets = NewSecrets(s.Identity, s.Gossip, s.Link.Control, filepath.Join(s.dir, "secrets"), s.Log)
	s.rep = NewReplicator(Config{
		Self: s.Identity.Claims, Gossip: s.Gossip, Plans: plans, Rollouts: NewRollouts(plans), Canaries: s.canaries, Secrets: s.secrets, Store: s.store, Disk: disk,
		Messages: func(_ *perigee.Revision, next http.RoundTripper) http.RoundTripper { return next },
		Runtime:  s.runtime, Egress: out, Control: s.Link.Control, RTT: s.Link.RTT, Metrics: NewMetrics(prometheus.NewRegistry()), Logger: s.Log,
	})
	s.local = NewLocal(s.rep, testTable(s.t), &billing.Budgets{}, func(string, perigee.RevisionID, string, *runtime.GuestError) {})
}

func (s *single) close() {
	if s.closed {
		return
	}
	s.closed = true
	s.rep.Stop()
	s.canaries.Rest()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := s.runtime.Close(ctx); err != nil {
		s.t.Error(err)
	}
	s.rep.CloseOutlets()
}

func (s *single) pack(name string, wasm []byte, policy perigee.Policy) member.PackedFunction {
	s.t.Helper()
	return member.Pack(s.t, name, wasm, policy)
}

func (s *single) sign(p member.PackedFunction) (rev *perigee.Revision, revision, pointer []byte) {
	s.t.Helper()
	return p.Sign(s.t, s.Operator, s.Identity.Cluster(), s.Gossip)
}

// arrive delivers a function's bundle as a deploy does, before its records are written.
func (s *single) arrive(p member.PackedFunction, rev *perigee.Revision) {
	s.t.Helper()
	fn := &perigee.Function{Name: p.Manifest.Name, Live: rev}
	err := s.rep.Expect(fn)
	if err == nil && !s.store.Has(rev.Bundle) {
		err = s.store.Put(s.t.Context(), rev.Bundle, p.Archive.Size, p.Archive.Open())
	}
	if err == nil {
		err = s.rep.Ensure(s.t.Context(), rev, perigee.Warm, "")
	}
	if err == nil {
		err = s.rep.Expect(fn)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// deploy makes a function live here.
func (s *single) deploy(p member.PackedFunction) *perigee.Revision {
	s.t.Helper()
	rev, revision, pointer := s.sign(p)
	s.arrive(p, rev)
	s.submit(revision, pointer)
	return rev
}

// declare writes the records only, as if the deploy had gone through other nodes.
func (s *single) declare(p member.PackedFunction) *perigee.Revision {
	s.t.Helper()
	rev, revision, pointer := s.sign(p)
	s.submit(revision, pointer)
	return rev
}

func (s *single) submit(records ...[]byte) {
	s.t.Helper()
	if _, err := s.Submit(s.t.Context(), records...); err != nil {
		s.t.Fatal(err)
	}
}

func (s *single) remove(name string) {
	s.t.Helper()
	s.Write(&record.Pointer{Function: name}, s.Heads(name)...)
}

// want checks the node's state for a revision, both locally and as the cluster sees it.
func (s *single) want(what string, id perigee.RevisionID, warmth perigee.Warmth) {
	s.t.Helper()
	if got := s.rep.replicaState(id); got != warmth {
		s.t.Errorf("%s: %s, want %s", what, got, warmth)
	}
	if said := s.View().Observed.Nodes[s.ID()].Revisions[id]; said != warmth {
		s.t.Errorf("%s: the row says %s, want %s", what, said, warmth)
	}
	if _, loaded := s.runtime.Stats(id); loaded != (warmth == perigee.Warm) {
		s.t.Errorf("%s: loaded is %v, want %s", what, loaded, warmth)
	}
}

// wantStored checks which bundles are on disk.
func (s *single) wantStored(what string, want ...member.PackedFunction) {
	s.t.Helper()
	list, err := s.store.List()
	if err != nil {
		s.t.Fatal(err)
	}
	if len(list) != len(want) {
		s.t.Errorf("%s: %d bundles on the disk, want %d", what, len(list), len(want))
	}
	for _, p := range want {
		if !s.store.Has(p.Archive.Digest) {
			s.t.Errorf("%s: the bundle of %s is gone", what, p.Manifest.Name)
		}
	}
}

var guest = wasmtest.Answer
