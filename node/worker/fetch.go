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
	maxHolders   = 8                      // sources that have the complete bundle
	maxReceivers = 32                     // sources that are still downloading it
	lookAgain    = 300 * time.Millisecond // interval between searches for sources
	fetchTick    = 50 * time.Millisecond  // scheduling interval while no data arrives
	stallSlice   = 10 * time.Second       // idle timeout for one slice
	stallFetch   = 30 * time.Second       // idle timeout for the whole download
	banDuration  = 10 * time.Minute       // ban duration for a peer that sent a corrupt slice
)

// The outcomes of a request for a slice.
const (
	sliceOK      = "ok"
	sliceWrong   = "wrong"   // the data failed verification
	sliceAbsent  = "absent"  // the peer advertised the slice but does not have it
	sliceBusy    = "busy"    // the peer has reached its transfer limit
	sliceRefused = "refused" // denied by a placement rule
	sliceStalled = "stalled" // idle timeout
	sliceFailed  = "failed"  // transport error
	sliceLost    = "lost"    // the local write failed
	sliceUseless = "useless" // another node was faster
)

var (
	errSliceStalled = fmt.Errorf("no data received for %v", stallSlice)
	errSliceUseless = errors.New("another node was faster")
)

// download is the state of one bundle download. Only the goroutine in run accesses its fields. Other goroutines send it
// events.
type download struct {
	r     *Replicator
	rev   *perigee.Revision
	from  perigee.NodeID // optional source that may not advertise the bundle yet
	into  *bundle.Partial
	swarm *swarm.Swarm

	ctx     context.Context
	events  chan func()
	work    sync.WaitGroup
	cancels map[swarm.Ask]context.CancelCauseFunc
	later   map[perigee.NodeID]time.Time // when each dropped source may be retried
	errs    map[perigee.NodeID]error     // last error of each source
	gave    map[perigee.NodeID]int       // slices received from each source
	fatal   error
}

// Fetch downloads a bundle unless it is already stored. Concurrent calls for the same bundle share the download.
func (r *Replicator) Fetch(ctx context.Context, rev *perigee.Revision, from perigee.NodeID) error {
	if r.store.Has(rev.Bundle) {
		return nil
	}
	view := r.gossip.View()
	if rule, ok := placement.Allowed(policyOf(view, rev), r.self(), view.Desired.Regions); !ok {
		return fmt.Errorf("fetch the bundle of %s %s: %s may not hold it: %s", rev.Manifest.Name, rev.ID, r.self().ID, rule)
	}
	if err := r.Room(rev); err != nil {
		return fmt.Errorf("fetch the bundle of %s %s: %w", rev.Manifest.Name, rev.ID, err)
	}
	_, err, _ := r.fetches.Do(rev.Bundle.String(), func() (any, error) {
		if r.store.Has(rev.Bundle) {
			return nil, nil
		}
		err := r.fetchSlices(ctx, rev, from)
		r.metrics.fetched(err)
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
	f := &download{
		r: r, rev: rev, from: from, into: into, swarm: swarm.New(self.ID, self.Region, into.Count(), time.Now()),
		events: make(chan func(), 64), cancels: map[swarm.Ask]context.CancelCauseFunc{},
		later: map[perigee.NodeID]time.Time{}, errs: map[perigee.NodeID]error{}, gave: map[perigee.NodeID]int{},
	}
	here, _, _ := into.After(0)
	for _, i := range here {
		f.swarm.Here(i)
	}
	began := time.Now()
	if err := f.run(ctx); err != nil {
		return err
	}
	if err := into.Commit(ctx); err != nil {
		return err
	}
	r.log.Info("bundle fetched", "function", rev.Manifest.Name, "digest", rev.Bundle, "nodes", len(f.gave), "dur", time.Since(began))
	return nil
}

// run requests slices until the bundle is complete.
func (f *download) run(ctx context.Context) error {
	var cancel context.CancelFunc
	f.ctx, cancel = context.WithCancel(ctx)
	defer f.work.Wait()
	defer cancel()
	tick := time.NewTicker(fetchTick)
	defer tick.Stop()
	var looked time.Time
	for f.swarm.Left() > 0 {
		now := time.Now()
		if now.Sub(looked) > lookAgain {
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
func (f *download) checkProgress(now time.Time) error {
	all, complete := f.swarm.Sources()
	switch idle := now.Sub(f.swarm.Progress()); {
	case f.fatal != nil:
		return f.fatal
	case complete == 0 && len(f.errs) > 0 && (all == 0 || idle > stallSlice):
		return f.sourceErrors()
	case all == 0:
		return errors.New("no running node advertises the bundle")
	case idle > stallFetch:
		return errors.Join(fmt.Errorf("no slice received for %v", stallFetch), f.sourceErrors())
	}
	return nil
}

// sourceErrors combines the errors of all sources.
func (f *download) sourceErrors() error {
	var errs []error
	for id, err := range f.errs {
		errs = append(errs, fmt.Errorf("from %s: %w", id, err))
	}
	slices.SortFunc(errs, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) })
	return errors.Join(errs...)
}

// findSources adds sources: peers that advertise the revision and planned replicas that are also downloading it.
func (f *download) findSources(now time.Time) {
	view := f.r.gossip.View()
	holders := f.r.Holders(f.rev.ID)
	if f.from != "" && !slices.Contains(holders, f.from) {
		holders = append([]perigee.NodeID{f.from}, holders...)
	}
	for _, id := range holders[:min(len(holders), maxHolders)] {
		f.addSource(id, true, now)
	}
	fn := view.Desired.Functions[f.rev.Manifest.Name]
	if fn == nil || fn.Live.ID != f.rev.ID {
		return
	}
	others := slices.DeleteFunc(slices.Clone(f.r.plans.At(view).Plan(fn).Holders), func(id perigee.NodeID) bool {
		p := view.Observed.Nodes[id]
		return id == f.r.self().ID || slices.Contains(holders, id) || p == nil || p.State != perigee.NodeAlive
	})
	others = f.r.Nearest(others)
	for _, id := range others[:min(len(others), maxReceivers)] {
		f.addSource(id, false, now)
	}
}

func (f *download) addSource(id perigee.NodeID, complete bool, now time.Time) {
	if now.Before(f.later[id]) || f.r.isBanned(id, now) {
		return
	}
	src := swarm.Source{ID: id, Complete: complete}
	src.RTT, _ = f.r.rtt(id)
	if p := f.r.gossip.View().Observed.Nodes[id]; p != nil {
		src.Region = p.Region
	}
	if f.swarm.Join(src) && !complete {
		f.work.Go(func() { f.watchSource(id) })
	}
}

// dropSource stops using a source for the given duration.
func (f *download) dropSource(id perigee.NodeID, err error, pause time.Duration) {
	f.swarm.Drop(id)
	f.later[id] = time.Now().Add(pause)
	f.errs[id] = err
}

// sendEvent sends an event to the goroutine in run.
func (f *download) sendEvent(event func()) {
	select {
	case f.events <- event:
	case <-f.ctx.Done():
	}
}

func (f *download) get(ctx context.Context, from perigee.NodeID, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/bundles/"+f.rev.Manifest.Name+"/"+string(f.rev.ID)+path, nil)
	if err != nil {
		return nil, err
	}
	return f.r.control(from).RoundTrip(req)
}

// watchSource tracks the slices of a peer that is still downloading the bundle.
func (f *download) watchSource(id perigee.NodeID) {
	err := f.readList(id)
	if err != nil && f.ctx.Err() == nil {
		f.sendEvent(func() {
			if _, complete := f.swarm.Sources(); complete > 0 || !errors.Is(err, errNotDownloading) {
				f.errs[id] = err
			}
			f.swarm.Drop(id)
			f.later[id] = time.Now().Add(lookAgain)
		})
	}
}

var (
	errNotDownloading   = errors.New("the peer is not downloading this bundle")
	errInvalidSliceList = errors.New("the peer sent an invalid slice list")
)

func (f *download) readList(id perigee.NodeID) error {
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
	for n := 0; n < f.into.Count(); n++ {
		var b [4]byte
		if _, err := io.ReadFull(in, b[:]); err != nil {
			return err
		}
		f.sendEvent(func() {
			if !f.swarm.Announce(id, int(binary.BigEndian.Uint32(b[:]))) {
				f.dropSource(id, errInvalidSliceList, banDuration)
			}
		})
	}
	return nil
}

// startRequest starts downloading a slice in the background.
func (f *download) startRequest(a swarm.Ask) {
	ctx, cancel := context.WithCancelCause(f.ctx)
	f.cancels[a] = cancel
	f.work.Go(func() {
		outcome, err := f.fetchSlice(ctx, cancel, a)
		cancel(nil)
		if f.ctx.Err() != nil && outcome != sliceOK {
			return
		}
		f.r.metrics.slices.WithLabelValues(outcome).Inc()
		f.sendEvent(func() { f.handleOutcome(a, outcome, err) })
	})
}

// handleOutcome updates the download state with the outcome of a slice request.
func (f *download) handleOutcome(a swarm.Ask, outcome string, err error) {
	delete(f.cancels, a)
	now := time.Now()
	switch outcome {
	case sliceOK:
		f.gave[a.From]++
		for _, other := range f.swarm.Arrived(a, now) {
			if cancel := f.cancels[other]; cancel != nil {
				cancel(errSliceUseless)
			}
		}
	case sliceUseless:
	case sliceBusy:
		f.swarm.Busy(a, now)
	case sliceLost:
		f.fatal = err
	case sliceWrong:
		f.r.banPeer(a.From, now)
		f.r.log.Warn("peer sent a corrupt bundle slice and is temporarily banned", "function", f.rev.Manifest.Name, "peer", a.From, "err", err)
		f.dropSource(a.From, err, banDuration)
	default:
		f.dropSource(a.From, err, stallSlice)
	}
}

// fetchSlice downloads, verifies and stores one slice.
func (f *download) fetchSlice(ctx context.Context, cancel context.CancelCauseFunc, a swarm.Ask) (outcome string, err error) {
	alarm := time.AfterFunc(stallSlice, func() { cancel(errSliceStalled) })
	defer alarm.Stop()
	defer func() {
		switch cause := context.Cause(ctx); {
		case outcome == sliceOK:
		case errors.Is(cause, errSliceStalled):
			outcome, err = sliceStalled, cause
		case errors.Is(cause, errSliceUseless):
			outcome, err = sliceUseless, cause
		}
	}()
	resp, err := f.get(ctx, a.From, "/slices/"+strconv.Itoa(a.Slice))
	if err != nil {
		return sliceFailed, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return sliceAbsent, errors.New(control.ErrorText(resp.Body))
	case http.StatusServiceUnavailable:
		return sliceBusy, errors.New(control.ErrorText(resp.Body))
	default:
		return sliceRefused, errors.New(control.ErrorText(resp.Body))
	}
	var sealed bytes.Buffer
	sealed.Grow(digest.MaxSealed + bytes.MinRead)
	if _, err := sealed.ReadFrom(io.LimitReader(idleTimerReader{resp.Body, alarm}, digest.MaxSealed+1)); err != nil {
		return sliceFailed, err
	}
	switch err := f.into.Add(a.Slice, sealed.Bytes()); {
	case errors.Is(err, digest.ErrSlice):
		return sliceWrong, err
	case err != nil:
		return sliceLost, err
	}
	return sliceOK, nil
}

// idleTimerReader resets an idle timer after each read.
type idleTimerReader struct {
	r     io.Reader
	alarm *time.Timer
}

func (n idleTimerReader) Read(b []byte) (int, error) {
	got, err := n.r.Read(b)
	n.alarm.Reset(stallSlice)
	return got, err
}

// banPeer temporarily bans a peer that sent a corrupt slice.
func (r *Replicator) banPeer(id perigee.NodeID, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.banned[id] = now.Add(banDuration)
}

// isBanned reports whether a peer is currently banned as a source.
func (r *Replicator) isBanned(id perigee.NodeID, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if until, ok := r.banned[id]; ok && now.After(until) {
		delete(r.banned, id)
	}
	_, bad := r.banned[id]
	return bad
}
