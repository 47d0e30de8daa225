package upload

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
)

// fileUploader uploads the code that this node stores. It fetches nothing, because the nodes that have a file upload it.
type fileUploader struct {
	d *destination

	mu    sync.Mutex // guards files
	files map[perigee.Digest]*fileUpload
}

type fileUpload struct {
	progress
	revision *perigee.Revision
	cancel   context.CancelFunc
}

// filesOf returns the files without which a revision cannot run.
func filesOf(rev *perigee.Revision) []perigee.Digest {
	files := []perigee.Digest{rev.Bundle}
	if !rev.Manifest.Engine.IsZero() {
		files = append(files, rev.Manifest.Engine)
	}
	for _, layer := range rev.Manifest.Layers() {
		files = append(files, layer.Digest)
	}
	return files
}

// keptFiles yields the files of a function's live revision and rollback targets.
func keptFiles(fn *perigee.Function) iter.Seq2[*perigee.Revision, perigee.Digest] {
	return func(yield func(*perigee.Revision, perigee.Digest) bool) {
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			for _, d := range filesOf(rev) {
				if !yield(rev, d) {
					return
				}
			}
		}
	}
}

func (u *fileUploader) run(ctx context.Context) {
	slots := semaphore.NewWeighted(maxFileUploads)
	for pause := time.Duration(0); backoff.Sleep(ctx, pause); {
		began := time.Now()
		u.scan(ctx, slots)
		pause = min(max(u.d.cfg.Interval, scanShare*time.Since(began)), 10*u.d.cfg.Interval)
	}
}

// scan starts the uploads of new files, and ends those of files that are no longer needed or allowed.
func (u *fileUploader) scan(ctx context.Context, slots *semaphore.Weighted) {
	v, old, next := u.d.cfg.View(), u.current(), map[perigee.Digest]*fileUpload{}
	for name, fn := range v.Desired.Functions {
		if _, ok := allows(v, name, u.d.settings); !ok {
			continue
		}
		for rev, d := range keptFiles(fn) {
			switch f := old[d]; {
			case next[d] != nil:
			case f != nil && (f.report().Complete || (f.report().Lag > 0 && u.d.cfg.Files.HasFile(f.revision, d))):
				next[d] = f
			case u.d.cfg.Files.HasFile(rev, d):
				next[d] = u.start(ctx, slots, rev, d)
			}
		}
	}
	for d, f := range old {
		if next[d] != f {
			f.cancel()
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.files = next
}

func (u *fileUploader) start(ctx context.Context, slots *semaphore.Weighted, rev *perigee.Revision, d perigee.Digest) *fileUpload {
	f := &fileUpload{revision: rev}
	ctx, f.cancel = context.WithCancel(ctx)
	f.changed(time.Now())
	attempt := func(ctx context.Context) error {
		if err := slots.Acquire(ctx, 1); err != nil {
			return err
		}
		defer slots.Release(1)
		began := time.Now()
		if err := u.d.site.PutFile(ctx, u.d.sealer, d, func() (io.ReadCloser, int64, error) { return u.d.cfg.Files.OpenFile(ctx, rev, d) }); err != nil {
			return fmt.Errorf("code of %s: %w", rev.Manifest.Name, err)
		}
		f.setChecked(began)
		f.setComplete(true)
		f.savedUntil(time.Time{})
		return nil
	}
	u.d.work.Go(func() {
		defer f.cancel()
		select {
		case <-u.d.ready:
			u.d.retry(ctx, &f.progress, attempt)
		case <-ctx.Done():
		}
	})
	return f
}

// current returns a map that no longer changes.
func (u *fileUploader) current() map[perigee.Digest]*fileUpload {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.files
}

// audit checks the uploaded files that have had no check since a time. The next scan repairs the damaged ones.
func (u *fileUploader) audit(ctx context.Context, since time.Time) error {
	due, began := maps.Clone(u.current()), time.Now()
	maps.DeleteFunc(due, func(_ perigee.Digest, f *fileUpload) bool { return !f.report().Complete || f.isChecked(since) })
	if len(due) == 0 {
		return nil
	}
	stored, err := u.d.site.ListFiles(ctx)
	if err != nil {
		return err
	}
	for d, f := range due {
		switch err := u.d.site.AuditFile(ctx, stored, d, u.d.sealer.Edition); {
		case err == nil:
			f.setChecked(began)
		case isDamage(err):
			u.d.log.Warn("the continuous backup is damaged; uploading a file again", "err", err)
			f.setComplete(false)
		default:
			return err
		}
	}
	return nil
}

func (u *fileUploader) report(since time.Time) map[perigee.Digest]admin.BackupProgress {
	out := map[perigee.Digest]admin.BackupProgress{}
	for d, f := range u.current() {
		checked := f.isChecked(since)
		p := f.report()
		p.Checking = !checked
		p.Error = cmp.Or(p.Error, u.d.connection.report().Error)
		out[d] = p
	}
	return out
}
