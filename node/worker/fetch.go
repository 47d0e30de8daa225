package worker

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/digest"
	"github.com/perigee-edge/perigee/internal/swarm"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/placement"
)

// This file downloads bundles in slices from several peers in parallel. Package swarm decides which slice to request
// from which peer.

const (
	maxCompleteSources       = 8                      // sources that have the complete bundle
	maxPartialSources        = 32                     // sources that are still downloading it
	sourceSearchInterval     = 300 * time.Millisecond // interval between searches for sources
	downloadScheduleInterval = 50 * time.Millisecond  // scheduling interval while no data arrives
	sliceIdleTimeout         = 10 * time.Second       // idle timeout for one slice
	downloadIdleTimeout      = 30 * time.Second       // idle timeout for the whole download
	peerBanDuration          = 10 * time.Minute       // ban duration for a peer that sent a corrupt slice
)

// The outcomes of a request for a slice.
const (
	sliceOK             = "ok"
	sliceCorrupt        = "wrong"   // the data failed verification
	sliceNotFound       = "absent"  // the peer advertised the slice but does not have it
	slicePeerBusy       = "busy"    // the peer has reached its transfer limit
	sliceRefused        = "refused" // denied by a placement rule
	sliceStalled        = "stalled" // idle timeout
	sliceTransportError = "failed"
	sliceWriteFailed    = "lost"    // the local write failed
	sliceRedundant      = "useless" // another peer delivered the slice first
)

var (
	errSliceStalled   = fmt.Errorf("no data received for %v", sliceIdleTimeout)
	errSliceRedundant = errors.New("another node was faster")
)

// bundleDownload is the state of one bundle download. Only the goroutine in run accesses its fields. Other goroutines send it
// events.
type bundleDownload struct {
	replicator      *Replicator
	rev             *perigee.Revision
	preferredSource perigee.NodeID // optional source that may not advertise the bundle yet
	partial         *bundle.Partial
	swarm           *swarm.Swarm

	ctx            context.Context
	events         chan func()
	goroutines     sync.WaitGroup
	cancels        map[swarm.SliceRequest]context.CancelCauseFunc
	retryAfter     map[perigee.NodeID]time.Time // when each dropped source may be retried
	lastErrors     map[perigee.NodeID]error     // last error of each source
	slicesBySource map[perigee.NodeID]int       // slices received from each source
	fatalErr       error
}

// Fetch downloads a bundle unless it is already stored. Concurrent calls for the same bundle share the download.
func (r *Replicator) Fetch(ctx context.Context, rev *perigee.Revision, from perigee.NodeID) error {
	if r.store.Has(rev.Bundle) {
		return nil
	}
	view := r.gossip.View()
	if rule, ok := placement.Allowed(currentPlacementPolicy(view, rev), r.self(), view.Desired.Regions); !ok {
		return fmt.Errorf("fetch the bundle of %s %s: %s may not hold it: %s", rev.Manifest.Name, rev.ID, r.self().ID, rule)
	}
	if err := r.Room(rev); err != nil {
		return fmt.Errorf("fetch the bundle of %s %s: %w", rev.Manifest.Name, rev.ID, err)
	}
	_, err, _ := r.downloadGroup.Do(rev.Bundle.String(), func() (any, error) {
		if r.store.Has(rev.Bundle) {
			return nil, nil
		}
		err := r.fetchSlices(ctx, rev, from)
		r.metrics.countDownload(err)
		return nil, err
	})
	if err != nil {
		return fmt.Errorf("fetch the bundle of %s %s: %w", rev.Manifest.Name, rev.ID, err)
	}
	return nil
}

func (r *Replicator) fetchSlices(ctx context.Context, rev *perigee.Revision, from perigee.NodeID) error {
	into, err := r.store.Partial(rev.Bundle, int64(rev.Size))
	if err != nil {
		return err
	}
	defer into.Close()
	self := r.self()
	f := &bundleDownload{
		replicator: r, rev: rev, preferredSource: from, partial: into, swarm: swarm.New(self.ID, self.Region, into.SliceCount(), time.Now()),
		events: make(chan func(), 64), cancels: map[swarm.SliceRequest]context.CancelCauseFunc{},
		retryAfter: map[perigee.NodeID]time.Time{}, lastErrors: map[perigee.NodeID]error{}, slicesBySource: map[perigee.NodeID]int{},
	}
	here, _, _ := into.SlicesAfter(0)
	for _, i := range here {
		f.swarm.MarkDownloaded(i)
	}
	began := time.Now()
	if err := f.run(ctx); err != nil {
		return err
	}
	if err := into.Commit(ctx); err != nil {
		return err
	}
	r.log.Info("bundle fetched", "function", rev.Manifest.Name, "digest", rev.Bundle, "nodes", len(f.slicesBySource), "dur", time.Since(began))
	return nil
}

// run requests slices until the bundle is complete.
func (f *bundleDownload) run(ctx context.Context) error {
	var cancel context.CancelFunc
	f.ctx, cancel = context.WithCancel(ctx)
	defer f.goroutines.Wait()
	defer cancel()
	tick := time.NewTicker(downloadScheduleInterval)
	defer tick.Stop()
	var looked time.Time
	for f.swarm.MissingSlices() > 0 {
		now := time.Now()
		if now.Sub(looked) > sourceSearchInterval {
			looked = now
			f.findSources(now)
		}
		if err := f.checkProgress(now); err != nil {
			return err
		}
		for _, a := range f.swarm.Next(now) {
			f.startRequest(a)
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), f.sourceErrors())
		case event := <-f.events:
			event()
		case <-tick.C:
		}
	}
	return nil
}

// checkProgress returns an error if the download can no longer make progress.
func (f *bundleDownload) checkProgress(now time.Time) error {
	all, complete := f.swarm.Sources()
	switch idle := now.Sub(f.swarm.LastProgressAt()); {
	case f.fatalErr != nil:
		return f.fatalErr
	case complete == 0 && len(f.lastErrors) > 0 && (all == 0 || idle > sliceIdleTimeout):
		return f.sourceErrors()
	case all == 0:
		return errors.New("no running node advertises the bundle")
	case idle > downloadIdleTimeout:
		return errors.Join(fmt.Errorf("no slice received for %v", downloadIdleTimeout), f.sourceErrors())
	}
	return nil
}

// sourceErrors combines the errors of all sources.
func (f *bundleDownload) sourceErrors() error {
	var errs []error
	for id, err := range f.lastErrors {
		errs = append(errs, fmt.Errorf("from %s: %w", id, err))
	}
	slices.SortFunc(errs, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) })
	return errors.Join(errs...)
}

// findSources adds sources: peers that advertise the revision and planned replicas that are also downloading it.
func (f *bundleDownload) findSources(now time.Time) {
	view := f.replicator.gossip.View()
	holders := f.replicator.Holders(f.rev.ID)
	if f.preferredSource != "" && !slices.Contains(holders, f.preferredSource) {
		holders = append([]perigee.NodeID{f.preferredSource}, holders...)
	}
	for _, id := range holders[:min(len(holders), maxCompleteSources)] {
		f.addSource(id, true, now)
	}
	fn := view.Desired.Functions[f.rev.Manifest.Name]
	if fn == nil || fn.Live.ID != f.rev.ID {
		return
	}
	others := slices.DeleteFunc(slices.Clone(f.replicator.plans.At(view).Plan(fn).Holders), func(id perigee.NodeID) bool {
		p := view.Observed.Nodes[id]
		return id == f.replicator.self().ID || slices.Contains(holders, id) || p == nil || p.State != perigee.NodeAlive
	})
	others = f.replicator.Nearest(others)
	for _, id := range others[:min(len(others), maxPartialSources)] {
		f.addSource(id, false, now)
	}
}

func (f *bundleDownload) addSource(id perigee.NodeID, complete bool, now time.Time) {
	if now.Before(f.retryAfter[id]) || f.replicator.isBanned(id, now) {
		return
	}
	src := swarm.Source{ID: id, Complete: complete}
	src.RTT, _ = f.replicator.rtt(id)
	if p := f.replicator.gossip.View().Observed.Nodes[id]; p != nil {
		src.Region = p.Region
	}
	if f.swarm.AddSource(src) && !complete {
		f.goroutines.Go(func() { f.watchSource(id) })
	}
}

// dropSource stops using a source for the given duration.
func (f *bundleDownload) dropSource(id perigee.NodeID, err error, pause time.Duration) {
	f.swarm.Drop(id)
	f.retryAfter[id] = time.Now().Add(pause)
	f.lastErrors[id] = err
}

// sendEvent sends an event to the goroutine in run.
func (f *bundleDownload) sendEvent(event func()) {
	select {
	case f.events <- event:
	case <-f.ctx.Done():
	}
}

func (f *bundleDownload) get(ctx context.Context, from perigee.NodeID, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/bundles/"+f.rev.Manifest.Name+"/"+string(f.rev.ID)+path, nil)
	if err != nil {
		return nil, err
	}
	return f.replicator.control(from).RoundTrip(req)
}

// watchSource tracks the slices of a peer that is still downloading the bundle.
func (f *bundleDownload) watchSource(id perigee.NodeID) {
	err := f.readSliceList(id)
	if err != nil && f.ctx.Err() == nil {
		f.sendEvent(func() {
			if _, complete := f.swarm.Sources(); complete > 0 || !errors.Is(err, errNotDownloading) {
				f.lastErrors[id] = err
			}
			f.swarm.Drop(id)
			f.retryAfter[id] = time.Now().Add(sourceSearchInterval)
		})
	}
}

var (
	errNotDownloading   = errors.New("the peer is not downloading this bundle")
	errInvalidSliceList = errors.New("the peer sent an invalid slice list")
)

func (f *bundleDownload) readSliceList(id perigee.NodeID) error {
	resp, err := f.get(f.ctx, id, "/slices")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return errNotDownloading
	default:
		return errors.New(control.ErrorText(resp.Body))
	}
	in := bufio.NewReader(resp.Body)
	for n := 0; n < f.partial.SliceCount(); n++ {
		var b [4]byte
		if _, err := io.ReadFull(in, b[:]); err != nil {
			return err
		}
		f.sendEvent(func() {
			if !f.swarm.Announce(id, int(binary.BigEndian.Uint32(b[:]))) {
				f.dropSource(id, errInvalidSliceList, peerBanDuration)
			}
		})
	}
	return nil
}

// startRequest starts downloading a slice in the background.
func (f *bundleDownload) startRequest(a swarm.SliceRequest) {
	ctx, cancel := context.WithCancelCause(f.ctx)
	f.cancels[a] = cancel
	f.goroutines.Go(func() {
		outcome, err := f.fetchSlice(ctx, cancel, a)
		cancel(nil)
		if f.ctx.Err() != nil && outcome != sliceOK {
			return
		}
		f.replicator.metrics.slices.WithLabelValues(outcome).Inc()
		f.sendEvent(func() { f.handleOutcome(a, outcome, err) })
	})
}

// handleOutcome updates the download state with the outcome of a slice request.
func (f *bundleDownload) handleOutcome(a swarm.SliceRequest, outcome string, err error) {
	delete(f.cancels, a)
	now := time.Now()
	switch outcome {
	case sliceOK:
		f.slicesBySource[a.From]++
		for _, other := range f.swarm.MarkReceived(a, now) {
			if cancel := f.cancels[other]; cancel != nil {
				cancel(errSliceRedundant)
			}
		}
	case sliceRedundant:
	case slicePeerBusy:
		f.swarm.MarkBusy(a, now)
	case sliceWriteFailed:
		f.fatalErr = err
	case sliceCorrupt:
		f.replicator.banPeer(a.From, now)
		f.replicator.log.Warn("peer sent a corrupt bundle slice and is temporarily banned", "function", f.rev.Manifest.Name, "peer", a.From, "err", err)
		f.dropSource(a.From, err, peerBanDuration)
	default:
		f.dropSource(a.From, err, sliceIdleTimeout)
	}
}

// fetchSlice downloads, verifies and stores one slice.
func (f *bundleDownload) fetchSlice(ctx context.Context, cancel context.CancelCauseFunc, a swarm.SliceRequest) (outcome string, err error) {
	alarm := time.AfterFunc(sliceIdleTimeout, func() { cancel(errSliceStalled) })
	defer alarm.Stop()
	defer func() {
		switch cause := context.Cause(ctx); {
		case outcome == sliceOK:
		case errors.Is(cause, errSliceStalled):
			outcome, err = sliceStalled, cause
		case errors.Is(cause, errSliceRedundant):
			outcome, err = sliceRedundant, cause
		}
	}()
	resp, err := f.get(ctx, a.From, "/slices/"+strconv.Itoa(a.Slice))
	if err != nil {
		return sliceTransportError, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return sliceNotFound, errors.New(control.ErrorText(resp.Body))
	case http.StatusServiceUnavailable:
		return slicePeerBusy, errors.New(control.ErrorText(resp.Body))
	default:
		return sliceRefused, errors.New(control.ErrorText(resp.Body))
	}
	var sealed bytes.Buffer
	sealed.Grow(digest.MaxSliceWithProof + bytes.MinRead)
	if _, err := sealed.ReadFrom(io.LimitReader(idleTimerReader{resp.Body, alarm}, digest.MaxSliceWithProof+1)); err != nil {
		return sliceTransportError, err
	}
	switch err := f.partial.Add(a.Slice, sealed.Bytes()); {
	case errors.Is(err, digest.ErrSliceMismatch):
		return sliceCorrupt, err
	case err != nil:
		return sliceWriteFailed, err
	}
	return sliceOK, nil
}

// idleTimerReader resets an idle timer after each read.
type idleTimerReader struct {
	r     io.Reader
	timer *time.Timer
}

func (n idleTimerReader) Read(b []byte) (int, error) {
	got, err := n.r.Read(b)
	n.timer.Reset(sliceIdleTimeout)
	return got, err
}

// banPeer temporarily bans a peer that sent a corrupt slice.
func (r *Replicator) banPeer(id perigee.NodeID, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bannedUntil[id] = now.Add(peerBanDuration)
}

// isBanned reports whether a peer is currently banned as a source.
func (r *Replicator) isBanned(id perigee.NodeID, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if until, ok := r.bannedUntil[id]; ok && now.After(until) {
		delete(r.bannedUntil, id)
	}
	_, bad := r.bannedUntil[id]
	return bad
}
