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

// unmapIdleRevisions unmaps the least recently used revisions until the mapped code fits its budget. It skips revisions
// in use and the most recently used one.
func (r *Runtime) unmapIdleRevisions() {
	r.mu.RLock()
	var awake []*revision
	total := perigee.Bytes(0)
	for _, rev := range r.revisions {
		if !rev.codeUnmapped.Load() {
			awake = append(awake, rev)
			total += rev.compileRecord.Size
		}
	}
	r.mu.RUnlock()
	if total <= r.config.CodeMemory {
		return
	}
	slices.SortFunc(awake, func(a, b *revision) int { return cmp.Compare(a.lastRequestNanos.Load(), b.lastRequestNanos.Load()) })
	for _, rev := range awake[:max(0, len(awake)-1)] {
		if total <= r.config.CodeMemory {
			return
		}
		if r.unmapIfIdle(rev) {
			total -= rev.compileRecord.Size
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
func (r *Runtime) remapCode(ctx context.Context, rev *revision) error {
	wasm, err := r.readSkeleton(rev.compileRecord)
	if err != nil {
		return err
	}
	if err := r.checkCodeFile(rev.compileRecord); err != nil {
		return err
	}
	var damaged error
	var verify sync.WaitGroup
	verify.Go(func() { _, damaged = r.readCompileRecord(rev.compileRecord.Module) })
	err = rev.module.Wake(ctx, wasm)
	verify.Wait()
	damaged = errors.Join(damaged, r.checkCodeFile(rev.compileRecord))
	if err == nil && damaged != nil {
		rev.module.Sleep()
	}
	return errors.Join(err, damaged)
}
