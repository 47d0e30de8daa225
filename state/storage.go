package state

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/internal/storage/store"
	"github.com/perigee-edge/perigee/state/engine"
)

// storage is the state directory while this process owns it.
type storage struct {
	lock                *os.File
	replicaHost         *replica.Host
	upgradeSocketServer *http.Server // serves requests that the other process forwards during an upgrade; may be nil
}

const (
	lockFile         = "lock" // earlier releases lock the same file
	lockPollInterval = 50 * time.Millisecond
	lockWaitTime     = time.Minute
)

// openExisting is like open, but returns nil if this node has never stored any state.
func (s *Service) openExisting() (*storage, error) {
	if st := s.storage.Load(); st != nil {
		return st, nil
	}
	if _, err := os.Stat(s.cfg.Dir); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return s.open()
}

// open takes the state directory and starts its replicas. It returns engine.ErrLocked if the directory belongs to the
// other process of an upgrade.
func (s *Service) open() (*storage, error) {
	if st := s.storage.Load(); st != nil {
		return st, nil
	}
	s.openMu.Lock()
	defer s.openMu.Unlock()
	switch st := s.storage.Load(); {
	case st != nil:
		return st, nil
	case s.dirReleased.Load():
		return nil, fmt.Errorf("the node is restarting: try again: %w", engine.ErrLocked)
	case s.closed:
		return nil, newHTTPError(http.StatusServiceUnavailable, "%s is stopping", s.cfg.Self.ID)
	}
	lock, err := lockDir(s.cfg.Dir)
	if err != nil {
		return nil, err
	}
	st := &storage{lock: lock}
	if err = s.legacy.moveToLegacyDir(s.cfg.Dir); err == nil {
		st.replicaHost, err = replica.Open(replica.Config{
			Dir: s.cfg.Dir, Self: s.cfg.Self.ID, Call: s.callReplica, Plan: s.planMembers, Changed: s.changedFunctions.add, Logger: s.log,
			Allows: func(function string, node perigee.NodeID) bool {
				_, ok := mayStoreOn(s.cfg.View(), function, node)
				return ok
			},
			Leaving: func() bool { return s.shuttingDown.Load() || s.handingToNextProcess.Load() || s.upgrading() },
		})
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	st.upgradeSocketServer = s.listenForOtherProcess()
	s.storage.Store(st)
	return st, nil
}

func lockDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		err = fmt.Errorf("the node is restarting: try again: %w", engine.ErrLocked)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// awaitStorage is like open, but waits for the previous process to exit.
func (s *Service) awaitStorage(ctx context.Context) (*storage, error) {
	for began := time.Now(); ; {
		st, err := s.open()
		if !errors.Is(err, engine.ErrLocked) || s.dirReleased.Load() || time.Since(began) > lockWaitTime || !sleepContext(ctx, lockPollInterval) {
			return st, err
		}
	}
}

// sleepContext waits for d, and returns false if ctx is canceled first.
func sleepContext(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *Service) closeStorage() {
	s.openMu.Lock()
	s.closed = true
	st := s.storage.Swap(nil)
	s.openMu.Unlock()
	s.jobs.stop()
	if st == nil {
		return
	}
	s.stopListening(st.upgradeSocketServer)
	st.replicaHost.Close()
	s.legacy.close()
	st.lock.Close()
}

// replicaOf returns this node's replica of a function's state, or nil if there is none or it is superseded.
func (s *Service) replicaOf(v *perigee.View, function string) *replica.Group {
	if st := s.storage.Load(); st != nil {
		if g := st.replicaHost.Group(function); g != nil && !isGroupSuperseded(v, function, g.Status().Group) {
			return g
		}
	}
	return nil
}

// createGroup starts a new group from a staged database, with this node as its primary.
func (s *Service) createGroup(st *storage, function string, generation uint64, db *store.DB) error {
	if err := db.Update(false, func(tx *store.Tx) error {
		settings := tx.Settings()
		settings.Number, settings.Primary = max(settings.Number, generation), string(s.cfg.Self.ID)
		tx.SetSettings(settings)
		return nil
	}); err != nil {
		return err
	}
	return st.replicaHost.Found(function, newGroupID(generation), db)
}
