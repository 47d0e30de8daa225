package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

const (
	pendingBackupsFile = "restore.json"
	checkInterval      = 250 * time.Millisecond
	maxBackoff         = time.Minute
)

// SavePendingBackups records the backups that the node in dir will load from. Earlier files take precedence.
func SavePendingBackups(dir join.Dir, files []*Source) error {
	text, err := json.Marshal(files)
	if err != nil {
		return err
	}
	return osfile.WriteSync(dir.Path(pendingBackupsFile), text)
}

// Progress remembers the data that has been delivered, because the cluster's view of it lags behind.
type Progress map[deliveredItem]bool

type deliveredItem struct {
	function string
	bundle   perigee.Digest // zero for the state
}

// Add records delivered offers.
func (p Progress) Add(sent []admin.RestoreNeed) {
	for _, o := range sent {
		if o.State {
			p[deliveredItem{function: o.Function}] = true
		}
		for _, d := range o.Bundles {
			p[deliveredItem{o.Function, d}] = true
		}
	}
}

// Remaining removes the delivered data from a list of needs.
func (p Progress) Remaining(needs []admin.RestoreNeed) (out []admin.RestoreNeed) {
	for _, n := range needs {
		n.State = n.State && !p[deliveredItem{function: n.Function}]
		n.Pending = slices.DeleteFunc(slices.Clone(n.Pending), func(kind string) bool {
			return (kind == "state" && !n.State) || (kind == "code" && p[deliveredItem{n.Function, n.Bundles[0]}])
		})
		n.Bundles = slices.DeleteFunc(slices.Clone(n.Bundles), func(d perigee.Digest) bool { return p[deliveredItem{n.Function, d}] })
		out = append(out, n)
	}
	return out
}

// Loader sends data from the remembered backups as allowed nodes join.
type Loader struct {
	Dir    join.Dir
	Needs  func() []admin.RestoreNeed
	Dial   Dialer
	Logger *slog.Logger

	lastErr atomic.Pointer[error]
}

// Err returns the reason why the latest attempt failed, or nil.
func (l *Loader) Err() error {
	if err := l.lastErr.Load(); err != nil {
		return *err
	}
	return nil
}

// Run returns when the backups have nothing more to offer, or when ctx ends.
func (l *Loader) Run(ctx context.Context) {
	var files []*Source
	text, err := os.ReadFile(l.Dir.Path(pendingBackupsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err := errors.Join(err, json.Unmarshal(text, &files)); err != nil {
		l.lastErr.Store(new(fmt.Errorf("read %s: %w", l.Dir.Path(pendingBackupsFile), err)))
		return
	}
	progress := Progress{}
	for wait := checkInterval; backoff.Sleep(ctx, wait); {
		waiting, err := l.sendAvailable(ctx, files, progress)
		if err == nil && !waiting {
			err = os.RemoveAll(l.Dir.Path(pendingBackupsFile))
		}
		switch l.lastErr.Store(&err); {
		case err != nil:
			wait = backoff.Next(wait, checkInterval, maxBackoff)
			l.Logger.Warn("loading a backup failed and will be retried", "err", err)
		case waiting:
			wait = checkInterval
		default:
			return
		}
	}
}

// sendAvailable sends everything that can be sent now, and reports whether more data is waiting for a node. It stops at the
// first file that fails, so that an older backup is not used in place of a newer one.
func (l *Loader) sendAvailable(ctx context.Context, files []*Source, progress Progress) (waiting bool, err error) {
	// Only the operator may decide to replace state that was lost after the restore.
	all := slices.DeleteFunc(l.Needs(), func(n admin.RestoreNeed) bool { return n.Lost })
	for _, f := range files {
		needs := progress.Remaining(all)
		if f.Backup == nil || slices.ContainsFunc(f.AvailableData(needs), func(o admin.RestoreNeed) bool { return o.Node != "" }) {
			if err := f.verify(); err != nil {
				if slices.ContainsFunc(needs, func(n admin.RestoreNeed) bool { return len(n.Pending) > 0 }) {
					return true, err
				}
				continue // the file was taken away after all functions were restored
			}
		}
		offers := f.AvailableData(needs)
		sent, err := f.Send(ctx, offers, l.Dial)
		progress.Add(sent)
		for _, o := range sent {
			l.Logger.Info("function restored from a backup", "function", o.Function, "peer", o.Node, "state", o.State, "bundles", len(o.Bundles))
		}
		if err != nil {
			return true, err
		}
		// The cluster asks for a function's further cells only once its cell 0 is in service.
		cellsFollow := slices.ContainsFunc(all, func(n admin.RestoreNeed) bool {
			return n.State && slices.ContainsFunc(f.Backup.Cells(n.Function), f.Backup.HasState)
		})
		waiting = waiting || len(sent) < len(offers) || cellsFollow
	}
	return waiting, nil
}

// verify reads and checks the backup file again, because days may have passed since it was opened.
func (f *Source) verify() error {
	now, err := Open(f.Path)
	if err != nil {
		return err
	}
	if !now.CreatedAt.Equal(f.CreatedAt) {
		return fmt.Errorf("%s was replaced by a different backup", f.Path)
	}
	f.Backup = now.Backup
	return nil
}
