package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
)

// step runs one full replication round at the given time, and waits for the work that it starts.
func (s *single) step(at time.Time) {
	s.rep.reconcile(at, true)
	s.rep.goroutines.Wait()
	s.rep.publishStatus()
}

// TestReplacedAndRemovedRevisionsAreUnloadedAndDeletedFromDisk follows a function from its first revision to its removal.
func TestReplacedAndRemovedRevisionsAreUnloadedAndDeletedFromDisk(t *testing.T) {
	s := newSingle(t)
	now := time.Now()
	s.rep.startedAt = now.Add(-bundleGCStartupPeriods * unloadGracePeriod)
	one, two := s.pack("a", guest("1"), perigee.Policy{}), s.pack("a", guest("2"), perigee.Policy{})
	other := s.pack("b", guest("1"), perigee.Policy{})
	first := s.deploy(one)
	otherRev := s.deploy(other)
	s.step(now)
	s.want("deployed", first.ID, perigee.Warm)
	s.wantStored("deployed", one, other)

	second := s.deploy(two)
	s.step(now)
	s.step(now.Add(unloadGracePeriod - time.Second))
	s.want("replaced a moment ago", first.ID, perigee.Warm)
	s.want("live", second.ID, perigee.Warm)
	s.step(now.Add(unloadGracePeriod + time.Second))
	s.want("replaced", first.ID, perigee.Held)
	s.wantStored("replaced, and kept for a rollback", one, two, other)

	// Two earlier revisions are kept. The oldest is released, except for its bundle, which b's live revision also uses.
	two.Manifest.Env = map[string]string{"A": "b"}
	third := s.deploy(two)
	now = now.Add(time.Minute)
	s.step(now)
	two.Manifest.Env = map[string]string{"A": "c"}
	fourth := s.deploy(two)
	s.step(now)
	s.step(now.Add(unloadGracePeriod + time.Second))
	s.want("replaced long ago", first.ID, perigee.Absent)
	s.want("replaced", second.ID, perigee.Held)
	s.want("replaced", third.ID, perigee.Held)
	s.want("live", fourth.ID, perigee.Warm)
	s.wantStored("same bundle", two, other)

	now = now.Add(time.Minute)
	s.remove("a")
	s.step(now)
	s.want("removed a moment ago", fourth.ID, perigee.Warm)
	s.step(now.Add(unloadGracePeriod + time.Second))
	s.want("removed", third.ID, perigee.Absent)
	s.want("removed", fourth.ID, perigee.Absent)
	s.want("not concerned", otherRev.ID, perigee.Warm)
	s.wantStored("removed", other)
}

func TestRevisionIsDeletedImmediatelyWhenPlacementForbidsNode(t *testing.T) {
	s := newSingle(t)
	now := time.Now()
	p := s.pack("a", guest("1"), perigee.Policy{})
	rev := s.deploy(p)
	s.step(now)
	p.Manifest.Placement.Forbid = []string{"node:fra-1"}
	next := s.declare(p)
	s.step(now.Add(periodicReconcileInterval))
	s.want("forbidden", rev.ID, perigee.Absent)
	s.want("forbidden", next.ID, perigee.Absent)
	s.wantStored("forbidden, also right after a start")
}

func TestPreviousRevisionRunsUntilLiveOneLoads(t *testing.T) {
	s := newSingle(t)
	now := time.Now()
	one, two := s.pack("a", guest("1"), perigee.Policy{}), s.pack("a", guest("2"), perigee.Policy{})
	first := s.deploy(one)
	s.step(now)
	second := s.declare(two) // no node has its bundle
	for range 3 {
		now = now.Add(time.Hour)
		s.step(now)
	}
	s.want("the one before", first.ID, perigee.Warm)
	s.want("live", second.ID, perigee.Absent)
	s.wantStored("the one before", one)
	if err := s.store.Put(t.Context(), two.Archive.Digest, two.Archive.Size, two.Archive.Open()); err != nil {
		t.Fatal(err)
	}
	s.step(now)
	s.want("live, since its bundle is here", second.ID, perigee.Warm)
	s.step(now)
	s.step(now.Add(unloadGracePeriod + time.Second))
	s.want("the one before", first.ID, perigee.Held)
	s.wantStored("live, and the one before", one, two)
}

func TestBundleOfUnfinishedDeployIsDeletedAfterTimeout(t *testing.T) {
	s := newSingle(t)
	now := time.Now()
	s.rep.startedAt = now.Add(-bundleGCStartupPeriods * unloadGracePeriod)
	p := s.pack("a", guest("1"), perigee.Policy{})
	rev, _, _ := s.sign(p)
	s.arrive(p, rev)
	s.step(now.Add(pendingBundleRetention - time.Second))
	s.want("under way", rev.ID, perigee.Warm)
	s.wantStored("under way", p)
	late := now.Add(pendingBundleRetention + time.Minute)
	s.step(late)
	s.step(late.Add(unloadGracePeriod + time.Second))
	s.want("never recorded", rev.ID, perigee.Absent)
	s.step(late.Add(time.Minute))
	s.wantStored("never recorded")

	// A replica limits the number of deploys that it accepts before they are recorded.
	for i := range maxPendingDeploys {
		if err := s.rep.Expect(&perigee.Function{Live: &perigee.Revision{ID: perigee.RevisionID(fmt.Sprint(i))}}); err != nil {
			t.Fatalf("%d: %v", i, err)
		}
	}
	if err := s.rep.Expect(&perigee.Function{Live: &perigee.Revision{ID: "0"}}); err != nil {
		t.Errorf("one that is known: %v", err)
	}
	if err := s.rep.Expect(&perigee.Function{Name: "a", Live: rev}); err == nil || !strings.Contains(err.Error(), "in progress") {
		t.Errorf("one too many: %v", err)
	}
}

// A replica that need not keep a function warm stores it on disk, loads it for a request, and unloads it when idle.
func TestColdReplicaLoadsOnDemandAndUnloads(t *testing.T) {
	s := newSingle(t)
	now := time.Now()
	p := s.pack("a", guest("1"), perigee.Policy{Warm: map[string]int{"fra": 0}})
	rev := s.deploy(p)
	s.step(now)
	s.want("deployed a moment ago", rev.ID, perigee.Warm)
	s.step(now.Add(placement.KeepIdle + time.Second))
	s.want("without requests", rev.ID, perigee.Held)
	s.wantStored("held", p)
	fn := s.View().Desired.Functions["a"]

	w := httptest.NewRecorder()
	res, err := s.local.Invoke(t.Context(), fn, rev.ID, w, httptest.NewRequest("GET", "/", nil))
	if err != nil || w.Body.String() != "1" || res.Start != "cold" {
		t.Errorf("%q, %+v, %v", w.Body, res, err)
	}
	s.want("used", rev.ID, perigee.Warm)
	w = httptest.NewRecorder()
	if res, err = s.local.Invoke(t.Context(), fn, rev.ID, w, httptest.NewRequest("GET", "/", nil)); err != nil || res.Start != "warm" {
		t.Errorf("%+v, %v", res, err)
	}
	s.step(time.Now().Add(placement.KeepIdle - time.Second))
	s.want("used lately", rev.ID, perigee.Warm)
	s.step(time.Now().Add(placement.KeepIdle + time.Second))
	s.want("not used any more", rev.ID, perigee.Held)
	if _, err := s.local.Invoke(t.Context(), fn, "other", w, httptest.NewRequest("GET", "/", nil)); !isNotHere(err) {
		t.Errorf("another revision: %v", err)
	}
}

func isNotHere(err error) bool {
	var hop *perigee.HopError
	return errors.As(err, &hop) && hop.Code == perigee.RefusedNotHere
}

func TestRestartReloadsBundlesAndRefetchesCorrupt(t *testing.T) {
	s := newSingle(t)
	p := s.pack("a", guest("1"), perigee.Policy{})
	rev := s.deploy(p)
	s.close()
	s.close()
	s.open()
	s.step(time.Now())
	s.want("after a restart", rev.ID, perigee.Warm)
	s.close()

	path := filepath.Join(s.dir, "bundles", strings.TrimPrefix(p.Archive.Digest.String(), "b3:"))
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[700] ^= 1
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	s.open()
	s.step(time.Now())
	s.want("rotted", rev.ID, perigee.Absent)
	if err := s.rep.LastError(rev.ID); err == nil || !strings.Contains(err.Error(), "no running node") {
		t.Errorf("rotted, and nobody else has it: %v", err)
	}
	s.serveFrom(map[perigee.NodeID]member.Peer{"x": honest(t, p)})
	if err := s.rep.Ensure(t.Context(), rev, perigee.Warm, "x"); err != nil {
		t.Fatal(err)
	}
	s.want("fetched again", rev.ID, perigee.Warm)
	// Delete only the file, while the code is loaded.
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := s.rep.replicate(rev, perigee.Warm, "x", s.rep.backgroundLoads); err != nil || !s.store.Has(rev.Bundle) {
		t.Errorf("lost file: %v", err)
	}
}

func whole(t *testing.T, p member.PackedFunction) []byte {
	t.Helper()
	b, err := io.ReadAll(p.Archive.Open())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// serveFrom replaces the peers from which the node fetches bundles.
func (s *single) serveFrom(peers map[perigee.NodeID]member.Peer) {
	s.rep.cfg.Control = func(id perigee.NodeID) http.RoundTripper {
		if p := peers[id]; p != nil {
			return p
		}
		return member.Peer(func(*http.Request) (*http.Response, error) { return nil, errors.New("unreachable") })
	}
}

// Data from a replica is used only if it matches the digest in the signed revision.
func TestFetchRejectsDataNotMatchingRevision(t *testing.T) {
	s := newSingle(t)
	p := s.pack("a", guest("1"), perigee.Policy{})
	other := s.pack("a", guest("2"), perigee.Policy{})
	rev, _, _ := s.sign(p)
	right := sender(t, whole(t, p), func(b []byte) []byte { return b })
	for name, lie := range map[string]struct {
		peer    member.Peer
		words   string
		outcome string
	}{
		"another bundle": {sender(t, whole(t, other), func(b []byte) []byte { return b }), "slice does not match", sliceOutcomeCorrupt},
		"a bit flipped":  {sender(t, whole(t, p), func(b []byte) []byte { b[len(b)/2] ^= 1; return b }), "slice does not match", sliceOutcomeCorrupt},
		"cut":            {sender(t, whole(t, p), func(b []byte) []byte { return b[:len(b)-100] }), "slice does not match", sliceOutcomeCorrupt},
		"longer":         {sender(t, whole(t, p), func(b []byte) []byte { return append(b, make([]byte, 1<<20)...) }), "slice does not match", sliceOutcomeCorrupt},
		"nothing":        {member.FixedResponsePeer(http.StatusOK, nil), "slice does not match", sliceOutcomeCorrupt},
		"absent":         {member.FixedResponsePeer(http.StatusNotFound, []byte("none")), "none", sliceOutcomeNotFound},
		"refused":        {member.FixedResponsePeer(http.StatusForbidden, []byte("fra-1 may not hold it\n")), "fra-1 may not hold it", sliceOutcomeRefused},
		"a long refusal": {member.FixedResponsePeer(http.StatusForbidden, bytes.Repeat([]byte("no"), 1<<20)), "nono", sliceOutcomeRefused},
	} {
		t.Run(name, func(t *testing.T) {
			clear(s.rep.peerBannedUntil)
			s.serveFrom(map[perigee.NodeID]member.Peer{"liar": lie.peer})
			before := slicesThat(t, s, lie.outcome)
			err := s.rep.Ensure(t.Context(), rev, perigee.Warm, "liar")
			if err == nil || !strings.Contains(err.Error(), "liar") || !strings.Contains(err.Error(), lie.words) || len(err.Error()) > 6<<10 {
				t.Errorf("%.300v", err)
			}
			if got := slicesThat(t, s, lie.outcome); got <= before {
				t.Errorf("it is not counted as %s", lie.outcome)
			}
			if lied := lie.outcome == sliceOutcomeCorrupt; s.rep.isBanned("liar", time.Now()) != lied || s.rep.isBanned("liar", time.Now().Add(2*peerBanDuration)) {
				t.Errorf("a node that lied, %v, is asked again at once, or never", lied)
			}
			s.want(name, rev.ID, perigee.Absent)
			s.wantStored(name)
		})
	}
	clear(s.rep.peerBannedUntil)
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errStopping)
	s.serveFrom(map[perigee.NodeID]member.Peer{"silent": func(r *http.Request) (*http.Response, error) {
		<-r.Context().Done()
		return nil, context.Cause(r.Context())
	}})
	if err := s.rep.fetchSlices(ctx, rev, nil, "silent"); !errors.Is(err, errStopping) {
		t.Errorf("from a silent one: %v", err)
	}
	s.serveFrom(map[perigee.NodeID]member.Peer{"honest": right})
	if err := s.rep.Ensure(t.Context(), rev, perigee.Warm, "honest"); err != nil {
		t.Fatal(err)
	}
	s.want("from an honest one", rev.ID, perigee.Warm)
}

// slicesThat returns the number of slice requests with the given outcome.
func slicesThat(t *testing.T, s *single, outcome string) float64 {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(s.rep.cfg.Metrics.slices)
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.Metric {
			if m.Label[0].GetValue() == outcome {
				return m.Counter.GetValue()
			}
		}
	}
	return 0
}

// sender is a node that has an archive and modifies each slice before sending it.
func sender(t *testing.T, archive []byte, before func([]byte) []byte) member.Peer {
	t.Helper()
	tree, _, err := digest.Tree(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err)
	}
	return func(r *http.Request) (*http.Response, error) {
		i, err := strconv.Atoi(path.Base(r.URL.Path))
		if err != nil || i >= digest.SliceCount(int64(len(archive))) {
			return member.FixedResponsePeer(http.StatusNotFound, []byte("no such slice"))(r)
		}
		at, n := digest.SliceRange(int64(len(archive)), i)
		sealed, err := digest.SliceWithProof(archive[at:at+n], tree, i)
		if err != nil {
			return nil, err
		}
		return member.FixedResponsePeer(http.StatusOK, before(sealed))(r)
	}
}

// honest is a sender that does not modify the slices.
func honest(t *testing.T, p member.PackedFunction) member.Peer {
	t.Helper()
	return sender(t, whole(t, p), func(b []byte) []byte { return b })
}

// A node that sends corrupt slices in between does no harm.
func TestInterruptedFetchResumesFromAnotherNode(t *testing.T) {
	s := newSingle(t)
	p := s.pack("a", bytes.Repeat([]byte("0123456789abcdef"), 5*digest.SliceSize/16), perigee.Policy{})
	rev, _, _ := s.sign(p)
	var served atomic.Int32
	count := digest.SliceCount(p.Archive.Size)
	good := honest(t, p)
	limited := member.Peer(func(r *http.Request) (*http.Response, error) {
		if served.Add(1) > 3 {
			return nil, errors.New("the line is cut")
		}
		return good(r)
	})
	s.serveFrom(map[perigee.NodeID]member.Peer{"first": limited})
	if err := s.rep.Fetch(t.Context(), rev, "first"); err == nil || !strings.Contains(err.Error(), "cut") {
		t.Fatalf("a line that is cut: %v", err)
	}
	served.Store(0)
	s.serveFrom(map[perigee.NodeID]member.Peer{"second": func(r *http.Request) (*http.Response, error) {
		served.Add(1)
		return good(r)
	}})
	if err := s.rep.Fetch(t.Context(), rev, "second"); err != nil {
		t.Fatal(err)
	}
	if got := int(served.Load()); got != count-3 {
		t.Errorf("%d slices were asked for again, %d were missing", got, count-3)
	}
	s.wantStored("resumed", p)
}

// Requests during the backoff cause no work, and a refused module is not retried soon.
func TestFailedLoadsBackOff(t *testing.T) {
	s := newSingle(t)
	bad := s.declare(s.pack("bad", []byte("not wasm"), perigee.Policy{}))
	p := s.pack("bad", []byte("not wasm"), perigee.Policy{})
	if err := s.store.Put(t.Context(), p.Archive.Digest, p.Archive.Size, p.Archive.Open()); err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	s.step(now)
	f := s.rep.backoffs[bad.ID]
	var refused *runtime.ErrRefused
	if !errors.As(f.err, &refused) || f.attempts != 1 || f.retryAt.Sub(now) < rejectedModuleBackoff {
		t.Errorf("refused module: %+v", f)
	}
	fn := s.View().Desired.Functions["bad"]
	_, err := s.local.Invoke(t.Context(), fn, bad.ID, httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil))
	if got := s.rep.backoffs[bad.ID].attempts; !isNotHere(err) || got != 1 {
		t.Errorf("a request for it: %v after %d tries, want one", err, got)
	}
	s.step(now.Add(rejectedModuleBackoff / 2))
	if got := s.rep.backoffs[bad.ID].attempts; got != 1 {
		t.Errorf("%d tries before it was time", got)
	}
	s.step(now.Add(rejectedModuleBackoff + time.Minute))
	if got := s.rep.backoffs[bad.ID].attempts; got != 2 {
		t.Errorf("%d tries, want 2", got)
	}
	for i, want := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
		s.rep.recordAttempt("x", "", errors.New("no"))
		if got := time.Until(s.rep.backoffs["x"].retryAt).Round(time.Second); got != want*time.Second {
			t.Errorf("after failure %d: %v, want %vs", i+1, got, int(want))
		}
	}
	s.rep.recordAttempt("x", "", nil)
	if s.rep.LastError("x") != nil {
		t.Error("a success is not forgetting the failures")
	}
	s.remove("bad")
	s.step(now)
	if len(s.rep.backoffs) > 0 {
		t.Errorf("failures of a function that is gone: %v", s.rep.backoffs)
	}
}

// The fetch continues if one caller gives up, and ends when the node stops.
func TestConcurrentLoadsOfRevisionDownloadItsBundleOnce(t *testing.T) {
	s := newSingle(t)
	p := s.pack("a", guest("1"), perigee.Policy{})
	rev, _, _ := s.sign(p)
	asked, release := make(chan struct{}, 10), make(chan struct{})
	right := honest(t, p)
	s.serveFrom(map[perigee.NodeID]member.Peer{"slow": func(r *http.Request) (*http.Response, error) {
		asked <- struct{}{}
		select {
		case <-release:
			return right(r)
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}})
	impatient, leave := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	errs := make([]error, 5)
	for i := range errs {
		ctx := t.Context()
		if i == 0 {
			ctx = impatient
		}
		wg.Go(func() { errs[i] = s.rep.Ensure(ctx, rev, perigee.Warm, "slow") })
	}
	<-asked
	leave()
	close(release)
	wg.Wait()
	for i, err := range errs[1:] {
		if err != nil {
			t.Errorf("caller %d: %v", i+1, err)
		}
	}
	if len(asked) > 0 {
		t.Errorf("%d more fetches", len(asked))
	}

	// Stopping the node cancels pending work and refuses new work.
	next, _, _ := s.sign(s.pack("b", guest("2"), perigee.Policy{}))
	release = make(chan struct{})
	done := make(chan error)
	go func() { done <- s.rep.Ensure(t.Context(), next, perigee.Warm, "slow") }()
	<-asked
	s.rep.Stop()
	if err := <-done; !errors.Is(err, errStopping) {
		t.Errorf("work at the end: %v", err)
	}
	if err := s.rep.Ensure(t.Context(), next, perigee.Warm, "slow"); !errors.Is(err, errStopping) {
		t.Errorf("work after the end: %v", err)
	}
}

func TestDiskCleanupDeletesOnlyUnusedBundles(t *testing.T) {
	s := newSingle(t)
	now := time.Now()
	p, stray := s.pack("a", guest("1"), perigee.Policy{}), s.pack("b", guest("2"), perigee.Policy{})
	for _, q := range []member.PackedFunction{p, stray} {
		if err := s.store.Put(t.Context(), q.Archive.Digest, q.Archive.Size, q.Archive.Open()); err != nil {
			t.Fatal(err)
		}
	}
	release := s.rep.Use(p.Archive.Digest)
	again := s.rep.Use(p.Archive.Digest)
	s.rep.startedAt = now.Add(-time.Hour)
	s.step(now)
	s.wantStored("in use", p)
	release()
	s.rep.needsBundleGC = true
	s.step(now)
	s.wantStored("still in use", p)
	again()
	s.rep.reconcile(now.Add(time.Second), false)
	s.wantStored("a round that does not look at the disk", p)
	s.rep.needsBundleGC = true
	s.step(now.Add(time.Second))
	s.wantStored("not in use")
}

func TestPlansAreCachedUntilInputsChange(t *testing.T) {
	s := newSingle(t)
	s.deploy(s.pack("a", guest("1"), perigee.Policy{}))
	var p Plans
	first := p.At(s.View())
	s.SetRow(func(r *perigee.Row) { r.Load.InFlight++ })
	if p.At(s.View()) != first {
		t.Error("load changed the plans")
	}
	if plan := first.Plan(s.View().Desired.Functions["a"]); Wanted(plan, s.ID()) != perigee.Warm || Wanted(plan, "x") != perigee.Absent {
		t.Errorf("plan %+v", plan)
	}
	s.SetRow(func(r *perigee.Row) { r.Draining = true })
	second := p.At(s.View())
	if second == first || len(second.Plan(s.View().Desired.Functions["a"]).Replicas) > 0 {
		t.Error("a node that drains is still planned")
	}
	s.SetRow(func(r *perigee.Row) { r.Draining = false })
	third := p.At(s.View())
	s.deploy(s.pack("b", guest("2"), perigee.Policy{}))
	if p.At(s.View()) == third {
		t.Error("a deploy does not change the plans")
	}
}

func TestStaticFilesAreServedWithoutListings(t *testing.T) {
	s := newSingle(t)
	rev := s.deploy(s.pack("a", guest("1"), perigee.Policy{}))
	files := s.rep.lookup(rev.ID).transports.nextHandler
	for path, want := range map[string]int{"/sub/a.txt": 200, "/": 404, "/sub/": 404, "/sub": 404, "/none": 404, "/../sub/a.txt": 200} {
		w := httptest.NewRecorder()
		r := httptest.NewRequest("GET", "/", nil)
		r.URL.Path = path
		files.ServeHTTP(w, r)
		if w.Code != want || (want == 200 && w.Body.String() != "a") {
			t.Errorf("%s: %d %q, want %d", path, w.Code, w.Body, want)
		}
	}
}

// The runtime could not map the revision's code again. The request that discovers this reloads it.
func TestRevisionUnloadedByRuntimeIsReloaded(t *testing.T) {
	s := newSingle(t)
	rev := s.deploy(s.pack("a", guest("still here"), perigee.Policy{}))
	s.step(time.Now())
	s.want("deployed", rev.ID, perigee.Warm)
	s.runtime.Unload(rev.ID)
	fn := s.View().Desired.Functions["a"]
	for n, start := range []string{"cold", "warm"} {
		w := httptest.NewRecorder()
		res, err := s.local.Invoke(t.Context(), fn, rev.ID, w, httptest.NewRequest(http.MethodGet, "/", nil))
		if err != nil || w.Body.String() != "still here" || res.Start != start {
			t.Errorf("request %d: %q, start %s, %v", n, w.Body, res.Start, err)
		}
	}
	s.want("afterwards", rev.ID, perigee.Warm)
}

// A node has 10,000 functions with three revisions each. It must omit some old revisions so that its status still
// reaches its peers, and report that.
func TestNodeStatusOmitsOldRevisionsWhenTooLarge(t *testing.T) {
	s := newSingle(t)
	const functions = 10_000
	now := time.Now()
	for i := range 3 * functions {
		h := &localRevision{rev: &perigee.Revision{ID: perigee.RevisionID(fmt.Sprintf("%012x", i)), Created: now.Add(time.Duration(i) * time.Second)}, replicaState: perigee.Held, rollbackOnly: true}
		if i < functions {
			h.replicaState, h.rollbackOnly = perigee.Warm, false
		}
		s.rep.revisions.set(h.rev.ID, h)
	}
	s.rep.publishStatus()
	told := s.View().Observed.Nodes[s.ID()].Revisions
	for i, want := range map[int]perigee.Warmth{0: perigee.Warm, functions - 1: perigee.Warm, functions: perigee.Absent, 3*functions - 1: perigee.Held} {
		if id := perigee.RevisionID(fmt.Sprintf("%012x", i)); told[id] != want {
			t.Errorf("revision %d: the row says %s, want %s", i, told[id], want)
		}
	}
	if len(told) != gossip.MaxRevisions {
		t.Errorf("the row has %d revisions, want %d", len(told), gossip.MaxRevisions)
	}
	member.WantErr(t, "worries", errors.New(strings.Join(s.rep.RowWorry(), "\n")), "16000 revisions more")

	traffic := map[string]perigee.Traffic{}
	for i := range maxReportedFunctions {
		traffic[fmt.Sprintf("%063d", i)] = perigee.Traffic{Asked: 1 << 30, Busy: 1 << 30, Slots: 1 << 30}
	}
	s.SetRow(func(r *perigee.Row) { r.Traffic = traffic })
	s.Start()
	member.Wait(t, time.Minute, "the row is published", func() bool { return len(s.Rows()) == 1 })
}
