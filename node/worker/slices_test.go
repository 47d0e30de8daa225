package worker

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/transfer"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// A node announces slices as it receives them, and serves them before its bundle is complete. Invalid announcements are
// detected.
func TestNodeSharesPartsOfBundleWhileStillDownloadingIt(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	wdc := newWorker(t, s.Cluster, s.Add("wdc"))
	s.Mux.HandleFunc("GET /bundles/{function}/{revision}/slices/{slice}", s.rep.ServeSlice)
	s.Mux.HandleFunc("GET /bundles/{function}/{revision}/slices", s.rep.ServeList)
	s.Start()
	wdc.Start()
	member.Wait(t, time.Minute, "both are up", func() bool { return len(s.View().Observed.Nodes) == 2 && len(wdc.View().Observed.Nodes) == 2 })
	p := s.pack("a", bytes.Repeat([]byte("0123456789abcdef"), 5*digest.SliceSize/16), perigee.Policy{})
	rev, _, _ := s.sign(p)
	if err := s.rep.Expect(&perigee.Function{Name: "a", Live: rev}); err != nil {
		t.Fatal(err)
	}
	archive := whole(t, p)
	tree, _, err := digest.Tree(bytes.NewReader(archive), p.Archive.Size)
	if err != nil {
		t.Fatal(err)
	}
	coming, err := s.store.Partial(rev.Bundle, p.Archive.Size)
	if err != nil {
		t.Fatal(err)
	}
	add := func(i int) {
		t.Helper()
		at, n := digest.SliceRange(p.Archive.Size, i)
		sealed, err := digest.SliceWithProof(archive[at:at+n], tree, i)
		if err == nil {
			err = coming.Add(i, sealed)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	add(3)

	into, err := wdc.store.Partial(rev.Bundle, p.Archive.Size)
	if err != nil {
		t.Fatal(err)
	}
	defer into.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f := &bundleDownload{
		replicator: wdc.rep, rev: rev, partialBundle: into, sliceScheduler: transfer.NewSwarm("wdc-1", "wdc", into.SliceCount(), time.Now()), ctx: ctx, pendingCallbacks: make(chan func(), 64),
		cancelBySliceRequest: map[transfer.SliceRequest]context.CancelCauseFunc{}, retryAfter: map[perigee.NodeID]time.Time{}, lastErrors: map[perigee.NodeID]error{}, slicesBySource: map[perigee.NodeID]int{},
	}
	f.sliceScheduler.AddSource(transfer.Source{ID: "fra-1", Region: "fra"})
	ended := make(chan error, 1)
	go func() { ended <- f.readSliceList("fra-1") }()
	next := func(what string, want int) {
		t.Helper()
		for { // slices that are assigned to other nodes are requested only after a delay
			select {
			case event := <-f.pendingCallbacks:
				event()
			case <-time.After(50 * time.Millisecond):
			case <-ctx.Done():
				t.Fatal(what)
			}
			for _, a := range f.sliceScheduler.Next(time.Now()) {
				if a.Slice != want {
					t.Fatalf("%s: slice %d is asked for, want %d", what, a.Slice, want)
				}
				f.cancelBySliceRequest[a] = func(error) {}
				outcome, err := f.fetchSlice(ctx, func(error) {}, a)
				if outcome != sliceOutcomeOK {
					t.Fatalf("%s: %s, %v", what, outcome, err)
				}
				f.handleSliceOutcome(a, outcome, err)
				return
			}
		}
	}
	next("what was there", 3)
	add(1)
	next("what came then", 1)
	if got, _, _ := into.SlicesAfter(0); len(got) != 2 {
		t.Errorf("%v are here, want two slices", got)
	}
	if outcome, err := f.fetchSlice(ctx, func(error) {}, transfer.SliceRequest{From: "fra-1", Slice: 2}); outcome != sliceOutcomeNotFound {
		t.Errorf("a slice that has not come there: %s, %v", outcome, err)
	}
	if err := coming.Close(); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if err == nil {
			t.Error("a fetch that was given up looks like one that is complete")
		}
	case <-time.After(time.Minute):
		t.Error("the list goes on after the fetch was given up")
	}
	if err := f.readSliceList("fra-1"); !errors.Is(err, errNotDownloading) {
		t.Errorf("the list of what is not fetched: %v", err)
	}
	if _, err := s.store.Slice(rev.Bundle, 3); !errors.Is(err, bundle.ErrNotFound) {
		t.Errorf("a slice of a fetch that was given up: %v", err)
	}
}

func TestNodeNeverFetchesForbiddenBundle(t *testing.T) {
	s := newSingle(t)
	p := s.pack("a", guest("1"), perigee.Policy{Residency: []string{"wdc"}})
	rev, _, _ := s.sign(p)
	s.serveFrom(map[perigee.NodeID]member.Peer{"careless": honest(t, p)})
	if err := s.rep.Fetch(t.Context(), rev, "careless"); err == nil || !strings.Contains(err.Error(), "fra-1 may not hold it") {
		t.Errorf("a bundle that must stay elsewhere: %v", err)
	}
	s.wantStored("a bundle that must stay elsewhere")
}

func TestTransfersAreLimitedPerPeerAndInTotal(t *testing.T) {
	s := transferLimiter{byPeer: map[perigee.NodeID]int{}}
	for i := range maxTransfersPerPeer {
		if !s.tryAcquire("a") {
			t.Fatalf("place %d is refused", i)
		}
	}
	if s.tryAcquire("a") || !s.tryAcquire("b") {
		t.Error("one node may have more than its places, or takes those of others")
	}
	s.release("a")
	if !s.tryAcquire("a") {
		t.Error("a place that is free again is refused")
	}
	for i := range maxConcurrentTransfers {
		s.tryAcquire(perigee.NodeID(rune('c' + i%20)))
	}
	if s.total != maxConcurrentTransfers || s.tryAcquire("z") {
		t.Errorf("%d answers are under way, the limit is %d", s.total, maxConcurrentTransfers)
	}
}
