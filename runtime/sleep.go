package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// codeUsers is the set of awake revisions that share one mapping of compiled code.
type codeUsers struct {
	revisions        []*revision
	size             perigee.Bytes
	lastRequestNanos int64
	busy             bool // a request is in progress
}

// awakeRevisionsByCode groups the awake revisions by their code, least recently used first.
func (r *Runtime) awakeRevisionsByCode() (groups []*codeUsers, total perigee.Bytes) {
	r.mu.RLock()
	bySkeleton := map[perigee.Digest]*codeUsers{}
	for _, rev := range r.revisions {
		if rev.codeUnmapped.Load() {
			continue
		}
		g := bySkeleton[rev.compileRecord.Skeleton]
		if g == nil {
			g = &codeUsers{size: rev.compileRecord.Size}
			bySkeleton[rev.compileRecord.Skeleton], groups, total = g, append(groups, g), total+g.size
		}
		g.revisions = append(g.revisions, rev)
		g.lastRequestNanos, g.busy = max(g.lastRequestNanos, rev.lastRequestNanos.Load()), g.busy || rev.refs.Load() > 1
	}
	r.mu.RUnlock()
	slices.SortFunc(groups, func(a, b *codeUsers) int { return cmp.Compare(a.lastRequestNanos, b.lastRequestNanos) })
	return groups, total
}

// unmapIdleRevisions unmaps the least recently used code until the mapped code fits its budget. It skips code that is in
// use and the most recently used code.
func (r *Runtime) unmapIdleRevisions() {
	groups, total := r.awakeRevisionsByCode()
	for _, g := range groups[:max(0, len(groups)-1)] {
		if total <= r.config.CodeMemory {
			return
		}
		if !g.busy && !slices.ContainsFunc(g.revisions, func(rev *revision) bool { return !r.unmapIfIdle(rev) }) {
			total -= g.size
		}
	}
}

// unmapIfIdle unmaps a revision's code if the revision is idle, and reports whether it did.
func (r *Runtime) unmapIfIdle(rev *revision) bool {
	if !rev.codeMappingMu.TryLock() {
		return false
	}
	defer rev.codeMappingMu.Unlock()
	r.mu.Lock()
	idle := rev.refs.Load() == 1 && r.revisions[rev.id] == rev // acquireRevision takes mu, so later requests will see codeUnmapped
	if idle {
		rev.codeUnmapped.Store(true)
		rev.refs.Add(1) // Unload must not close the module while it is being unmapped
	}
	r.mu.Unlock()
	if idle {
		rev.module.Sleep()
		rev.unref()
		r.config.Metrics.unmappedRevisions.Inc()
		rev.logger.Debug("code unmapped")
	}
	return idle
}

// wakeRevision maps a revision's code again after it was unmapped for being idle. The caller must hold a reference. If
// the code is no longer cached, it unloads the revision and returns ErrNotLoaded.
func (r *Runtime) wakeRevision(ctx context.Context, rev *revision) error {
	rev.codeMappingMu.Lock()
	defer rev.codeMappingMu.Unlock()
	if !rev.codeUnmapped.Load() {
		return nil
	}
	start := time.Now()
	done, err := acquireSemaphore(ctx, r.mapCodeSem)
	if err != nil {
		return err
	}
	defer done()
	if err := r.remapCode(ctx, rev); err != nil {
		r.Unload(rev.id)
		rev.logger.Warn("failed to remap compiled code", "err", err)
		return fmt.Errorf("remap compiled code: %w", ErrNotLoaded)
	}
	rev.codeUnmapped.Store(false)
	r.config.Metrics.loadSeconds.Observe(time.Since(start).Seconds())
	return nil
}

// remapCode maps the code and verifies its digest concurrently, which is safe because mapping does not run it.
// Code that another revision has mapped needs neither.
func (r *Runtime) remapCode(ctx context.Context, rev *revision) error {
	if rev.module.Wake(ctx, nil) == nil {
		return nil
	}
	wasm, err := r.readSkeleton(rev.compileRecord)
	if err != nil {
		return err
	}
	if err := r.checkCodeFile(rev.compileRecord); err != nil {
		return err
	}
	var damaged error
	var verify sync.WaitGroup
	verify.Go(func() { _, damaged = r.readVerifiedCompileRecord(rev.compileRecord.Module) })
	err = rev.module.Wake(ctx, wasm)
	verify.Wait()
	damaged = errors.Join(damaged, r.checkCodeFile(rev.compileRecord))
	if err == nil && damaged != nil {
		rev.module.Sleep()
	}
	return errors.Join(err, damaged)
}
