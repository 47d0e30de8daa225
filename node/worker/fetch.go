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
	"github.com/perigee-edge/perigee/internal/bundle/transfer"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// This file downloads bundles in slices from several peers in parallel. Package transfer decides which slice to request
// from which peer.

const (
	maxSourcesWithCompleteBundle = 8                      // sources that have the complete bundle
	maxSourcesWithPartialBundle  = 32                     // sources that are still downloading it
	sourceSearchInterval         = 300 * time.Millisecond // interval between searches for sources
	downloadScheduleInterval     = 50 * time.Millisecond  // scheduling interval while no data arrives
	sliceIdleTimeout             = 10 * time.Second       // idle timeout for one slice
	downloadIdleTimeout          = 30 * time.Second       // idle timeout for the whole download
	peerBanDuration              = 10 * time.Minute       // ban duration for a peer that sent a corrupt slice
)

// The outcomes of a request for a slice.
const (
	sliceOutcomeOK             = "ok"
	sliceOutcomeCorrupt        = "wrong"   // the data failed verification
	sliceOutcomeNotFound       = "absent"  // the peer advertised the slice but does not have it
	sliceOutcomePeerBusy       = "busy"    // the peer has reached its transfer limit
	sliceOutcomeRefused        = "refused" // denied by a placement rule
	sliceOutcomeStalled        = "stalled" // no data arrived within sliceIdleTimeout
	sliceOutcomeTransportError = "failed"
	sliceOutcomeWriteFailed    = "lost"    // the local write failed
	sliceOutcomeRedundant      = "useless" // another peer delivered the slice first
)

var (
	errSliceStalled   = fmt.Errorf("no data received for %v", sliceIdleTimeout)
	errSliceRedundant = errors.New("another node delivered this slice of the bundle first")
)

// bundleDownload is the state of one bundle download. Only the goroutine in run accesses its fields. Other goroutines send it
// events.
type bundleDownload struct {
	replicator      *Replicator
	rev             *perigee.Revision
	layer           *perigee.Layer // the layer of rev to download; nil = its bundle
	preferredSource perigee.NodeID // optional source that may not advertise the bundle yet
	partialBundle   *bundle.Partial
	sliceScheduler  *transfer.Swarm

	ctx                  context.Context
	pendingCallbacks     chan func()
	goroutines           sync.WaitGroup
	cancelBySliceRequest map[transfer.SliceRequest]context.CancelCauseFunc
	retryAfter           map[perigee.NodeID]time.Time // when each dropped source may be retried
	lastErrors           map[perigee.NodeID]error     // last error of each source
	slicesBySource       map[perigee.NodeID]int       // slices received from each source
	fatalErr             error
}

// Fetch downloads a revision's bundle and layers unless they are already stored. Concurrent calls share the download.
func (r *Replicator) Fetch(ctx context.Context, rev *perigee.Revision, from perigee.NodeID) error {
	if err := r.fetchLayers(ctx, rev, from); err != nil {
		return err
	}
	if r.cfg.Store.Has(rev.Bundle) {
		return nil
	}
	view := r.cfg.Gossip.View()
	if rule, ok := placement.Allowed(currentPlacementPolicy(view, rev), r.cfg.Self(), view.Desired.Regions); !ok {
		return fmt.Errorf("fetch the bundle of %s %s: node %s may not hold it: %s", rev.Manifest.Name, rev.ID, r.cfg.Self().ID, rule)
	}
	if err := r.Room(rev); err != nil {
		return fmt.Errorf("fetch the bundle of %s %s: %w", rev.Manifest.Name, rev.ID, err)
	}
	_, err, _ := r.downloadGroup.Do(rev.Bundle.String(), func() (any, error) {
		if r.cfg.Store.Has(rev.Bundle) {
			return nil, nil
		}
		err := r.fetchBundle(ctx, rev, from)
		r.cfg.Metrics.countDownload(err)
		return nil, err
	})
	if err != nil {
		return fmt.Errorf("fetch the bundle of %s %s: %w", rev.Manifest.Name, rev.ID, err)
	}
	return nil
}

func (r *Replicator) fetchSlices(ctx context.Context, rev *perigee.Revision, layer *perigee.Layer, from perigee.NodeID) error {
	store, d, size := r.cfg.Store, rev.Bundle, rev.Size
	if layer != nil {
		store, d, size = r.cfg.Store.Layers, layer.Digest, layer.Size
	}
	into, err := store.Partial(d, int64(size))
	if err != nil {
		return err
	}
	defer into.Close()
	self := r.cfg.Self()
	f := &bundleDownload{
		replicator:           r,
		rev:                  rev,
		layer:                layer,
		preferredSource:      from,
		partialBundle:        into,
		sliceScheduler:       transfer.NewSwarm(self.ID, self.Region, into.SliceCount(), time.Now()),
		pendingCallbacks:     make(chan func(), 64),
		cancelBySliceRequest: map[transfer.SliceRequest]context.CancelCauseFunc{},
		retryAfter:           map[perigee.NodeID]time.Time{},
		lastErrors:           map[perigee.NodeID]error{},
		slicesBySource:       map[perigee.NodeID]int{},
	}
	here, _, _ := into.SlicesAfter(0)
	for _, i := range here {
		f.sliceScheduler.MarkDownloaded(i)
	}
	began := time.Now()
	if err := f.run(ctx); err != nil {
		return err
	}
	if err := into.Commit(ctx); err != nil {
		return err
	}
	r.log.Info("bundle fetched", "function", rev.Manifest.Name, "digest", d, "layer", layer != nil, "nodes", len(f.slicesBySource), "dur", time.Since(began))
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
	for f.sliceScheduler.MissingSlices() > 0 {
		now := time.Now()
		if now.Sub(looked) > sourceSearchInterval {
			looked = now
			f.findSources(now)
		}
		if err := f.checkProgress(now); err != nil {
			return err
		}
		for _, a := range f.sliceScheduler.Next(now) {
			f.startRequest(a)
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), f.sourceErrors())
		case event := <-f.pendingCallbacks:
			event()
		case <-tick.C:
		}
	}
	return nil
}

// checkProgress returns an error if the download can no longer make progress.
func (f *bundleDownload) checkProgress(now time.Time) error {
	all, complete := f.sliceScheduler.Sources()
	completeSourcesFailed := complete == 0 && len(f.lastErrors) > 0
	switch idle := now.Sub(f.sliceScheduler.LastProgressAt()); {
	case f.fatalErr != nil:
		return f.fatalErr
	case completeSourcesFailed && (all == 0 || idle > sliceIdleTimeout):
		return f.sourceErrors()
	case all == 0:
		return errors.New("no running node advertises the bundle")
	case idle > downloadIdleTimeout:
		return errors.Join(fmt.Errorf("no part of the bundle was received for %v", downloadIdleTimeout), f.sourceErrors())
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
	view := f.replicator.cfg.Gossip.View()
	replicas := f.replicator.Replicas(f.rev.ID)
	if f.preferredSource != "" && !slices.Contains(replicas, f.preferredSource) {
		replicas = append([]perigee.NodeID{f.preferredSource}, replicas...)
	}
	for _, id := range replicas[:min(len(replicas), maxSourcesWithCompleteBundle)] {
		f.addSource(id, true, now)
	}

	fn := view.Desired.Functions[f.rev.Manifest.Name]
	if fn == nil || fn.Live.ID != f.rev.ID || f.layer != nil { // a peer needs all of a layer to check its proof
		return
	}

	others := slices.DeleteFunc(slices.Clone(f.replicator.cfg.Plans.At(view).Plan(fn).Replicas), func(id perigee.NodeID) bool {
		p := view.Observed.Nodes[id]
		isAlive := p != nil && p.State == perigee.NodeAlive
		return id == f.replicator.cfg.Self().ID || slices.Contains(replicas, id) || !isAlive
	})
	others = f.replicator.Nearest(others)
	for _, id := range others[:min(len(others), maxSourcesWithPartialBundle)] {
		f.addSource(id, false, now)
	}
}

func (f *bundleDownload) addSource(id perigee.NodeID, complete bool, now time.Time) {
	if now.Before(f.retryAfter[id]) || f.replicator.isBanned(id, now) {
		return
	}
	src := transfer.Source{ID: id, Complete: complete}
	src.RTT, _ = f.replicator.cfg.RTT(id)
	if p := f.replicator.cfg.Gossip.View().Observed.Nodes[id]; p != nil {
		src.Region = p.Region
	}
	if f.sliceScheduler.AddSource(src) && !complete {
		f.goroutines.Go(func() { f.watchSource(id) })
	}
}

// dropSource stops using a source for the given duration.
func (f *bundleDownload) dropSource(id perigee.NodeID, err error, pause time.Duration) {
	f.sliceScheduler.Drop(id)
	f.retryAfter[id] = time.Now().Add(pause)
	f.lastErrors[id] = err
}

// queueCallback sends an event to the goroutine in run.
func (f *bundleDownload) queueCallback(event func()) {
	select {
	case f.pendingCallbacks <- event:
	case <-f.ctx.Done():
	}
}

func (f *bundleDownload) get(ctx context.Context, from perigee.NodeID, path string) (*http.Response, error) {
	if f.layer != nil {
		path = "/layers/" + f.layer.Digest.String() + path
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/bundles/"+f.rev.Manifest.Name+"/"+string(f.rev.ID)+path, nil)
	if err != nil {
		return nil, err
	}
	return f.replicator.cfg.Control(from).RoundTrip(req)
}

// watchSource tracks the slices of a peer that is still downloading the bundle.
func (f *bundleDownload) watchSource(id perigee.NodeID) {
	err := f.readSliceList(id)
	if err != nil && f.ctx.Err() == nil {
		f.queueCallback(func() {
			if _, complete := f.sliceScheduler.Sources(); complete > 0 || !errors.Is(err, errNotDownloading) {
				f.lastErrors[id] = err
			}
			f.sliceScheduler.Drop(id)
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
		return errors.New(peercall.ErrorText(resp.Body))
	}
	in := bufio.NewReader(resp.Body)
	for n := 0; n < f.partialBundle.SliceCount(); n++ {
		var b [4]byte
		if _, err := io.ReadFull(in, b[:]); err != nil {
			return err
		}
		f.queueCallback(func() {
			if !f.sliceScheduler.Announce(id, int(binary.BigEndian.Uint32(b[:]))) {
				f.dropSource(id, errInvalidSliceList, peerBanDuration)
			}
		})
	}
	return nil
}

// startRequest starts downloading a slice in the background.
func (f *bundleDownload) startRequest(a transfer.SliceRequest) {
	ctx, cancel := context.WithCancelCause(f.ctx)
	f.cancelBySliceRequest[a] = cancel
	f.goroutines.Go(func() {
		outcome, err := f.fetchSlice(ctx, cancel, a)
		cancel(nil)
		if f.ctx.Err() != nil && outcome != sliceOutcomeOK {
			return
		}
		f.replicator.cfg.Metrics.slices.WithLabelValues(outcome).Inc()
		f.queueCallback(func() { f.handleSliceOutcome(a, outcome, err) })
	})
}

// handleSliceOutcome updates the download state with the outcome of a slice request.
func (f *bundleDownload) handleSliceOutcome(a transfer.SliceRequest, outcome string, err error) {
	delete(f.cancelBySliceRequest, a)
	now := time.Now()
	switch outcome {
	case sliceOutcomeOK:
		f.slicesBySource[a.From]++
		for _, other := range f.sliceScheduler.MarkReceived(a, now) {
			if cancel := f.cancelBySliceRequest[other]; cancel != nil {
				cancel(errSliceRedundant)
			}
		}
	case sliceOutcomeRedundant:
	case sliceOutcomePeerBusy:
		f.sliceScheduler.MarkBusy(a, now)
	case sliceOutcomeWriteFailed:
		f.fatalErr = err
	case sliceOutcomeCorrupt:
		f.replicator.banPeer(a.From, now)
		f.replicator.log.Warn("peer sent a corrupt bundle slice and is temporarily banned", "function", f.rev.Manifest.Name, "peer", a.From, "err", err)
		f.dropSource(a.From, err, peerBanDuration)
	default:
		f.dropSource(a.From, err, sliceIdleTimeout)
	}
}

// fetchSlice downloads, verifies and stores one slice.
func (f *bundleDownload) fetchSlice(ctx context.Context, cancel context.CancelCauseFunc, a transfer.SliceRequest) (outcome string, err error) {
	alarm := time.AfterFunc(sliceIdleTimeout, func() { cancel(errSliceStalled) })
	defer alarm.Stop()
	defer func() {
		switch cause := context.Cause(ctx); {
		case outcome == sliceOutcomeOK:
		case errors.Is(cause, errSliceStalled):
			outcome, err = sliceOutcomeStalled, cause
		case errors.Is(cause, errSliceRedundant):
			outcome, err = sliceOutcomeRedundant, cause
		}
	}()
	resp, err := f.get(ctx, a.From, "/slices/"+strconv.Itoa(a.Slice))
	if err != nil {
		return sliceOutcomeTransportError, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return sliceOutcomeNotFound, errors.New(peercall.ErrorText(resp.Body))
	case http.StatusServiceUnavailable:
		return sliceOutcomePeerBusy, errors.New(peercall.ErrorText(resp.Body))
	default:
		return sliceOutcomeRefused, errors.New(peercall.ErrorText(resp.Body))
	}
	var sealed bytes.Buffer
	sealed.Grow(digest.MaxSliceWithProof + bytes.MinRead)
	if _, err := sealed.ReadFrom(io.LimitReader(idleTimerReader{resp.Body, alarm}, digest.MaxSliceWithProof+1)); err != nil {
		return sliceOutcomeTransportError, err
	}
	switch err := f.partialBundle.Add(a.Slice, sealed.Bytes()); {
	case errors.Is(err, digest.ErrSliceMismatch):
		return sliceOutcomeCorrupt, err
	case err != nil:
		return sliceOutcomeWriteFailed, err
	}
	return sliceOutcomeOK, nil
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
	r.peerBannedUntil[id] = now.Add(peerBanDuration)
}

// isBanned reports whether a peer is currently banned as a source.
func (r *Replicator) isBanned(id perigee.NodeID, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if until, ok := r.peerBannedUntil[id]; ok && now.After(until) {
		delete(r.peerBannedUntil, id)
	}
	_, bad := r.peerBannedUntil[id]
	return bad
}
