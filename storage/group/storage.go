package group

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Storage is the state directory while this process owns it.
type Storage struct {
	lock                *os.File
	Replicas            *replica.Host
	upgradeSocketServer *http.Server // serves requests that the other process forwards during an upgrade; may be nil
}

// ErrLocked is returned if another process is using the state directory.
var ErrLocked = errors.New("the directory is locked by another process")

const (
	lockFile         = "lock"
	lockPollInterval = 50 * time.Millisecond
	lockWaitTime     = time.Minute
)

// OpenExisting is like Open, but returns nil if this node has never stored any state.
func (s *Service) OpenExisting() (*Storage, error) {
	if st := s.storage.Load(); st != nil {
		return st, nil
	}
	if _, err := os.Stat(s.cfg.Dir); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return s.Open()
}

func (s *Service) isClosed() bool {
	s.openMu.Lock()
	defer s.openMu.Unlock()
	return s.closed && !s.dirReleased.Load()
}

// Open takes the state directory and starts its replicas. It returns ErrLocked if the directory belongs to the
// other process of an upgrade.
func (s *Service) Open() (*Storage, error) {
	if st := s.storage.Load(); st != nil {
		return st, nil
	}

	s.openMu.Lock()
	defer s.openMu.Unlock()
	switch st := s.storage.Load(); {
	case st != nil:
		return st, nil
	case s.dirReleased.Load():
		return nil, fmt.Errorf("the node is restarting: try again: %w", ErrLocked)
	case s.closed:
		return nil, Errorf(http.StatusServiceUnavailable, "%s is stopping", s.cfg.Self.ID)
	}

	lock, err := LockDir(s.cfg.Dir)
	if err != nil {
		return nil, err
	}

	st := &Storage{lock: lock}
	if err = s.legacy.Open(); err == nil {
		st.Replicas, err = replica.Open(s.replicaConfig())
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}

	st.upgradeSocketServer = s.listenForOtherProcess()
	s.storage.Store(st)

	// A replica that became the leader before this point has reported that to watchers who could not see it yet.
	for _, g := range st.Replicas.Running() {
		s.changedFunctions.add(g.Name())
	}
	return st, nil
}

func (s *Service) replicaConfig() replica.Config {
	return replica.Config{
		Dir:     s.cfg.Dir,
		Self:    s.cfg.Self.ID,
		Call:    s.callReplica,
		Changed: s.changedFunctions.add,
		Full:    s.cfg.Full,
		Disk:    s.cfg.Disk,
		Logger:  s.log,
		Plan:    func(name string, status replica.Status) replica.Target { return s.planWithMove(KeyNamed(name), status) },
		Allows: func(name string, node perigee.NodeID) bool {
			_, ok := mayStoreOn(s.cfg.View(), KeyNamed(name), node)
			return ok
		},
		Up: func(node perigee.NodeID) bool {
			p := s.cfg.View().Observed.Nodes[node]
			return p != nil && p.State == perigee.NodeAlive
		},
		Leases:  s.usesLeases,
		HasTwin: s.hasTwin,
		Forking: s.prepareReplicaFork,
		Resists: s.resistsInvitation,
		Clock:   s.cfg.Clock,
		Urgent:  s.hasSingleInstance,
		Leaving: s.shouldNotLead,
	}
}

// shouldNotLead implements replica.Config.Leaving.
func (s *Service) shouldNotLead() bool {
	stopping := s.shuttingDown.Load() || s.handingToNextProcess.Load()
	return stopping || s.Upgrading() || s.clockIsUnsettled()
}

// LockDir creates a state directory if necessary, and locks it until the file is closed.
func LockDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := osfile.OpenLocked(filepath.Join(dir, lockFile))
	if errors.Is(err, osfile.ErrLocked) {
		return nil, fmt.Errorf("the node is restarting: try again: %w", ErrLocked)
	}
	return f, err
}

// AwaitStorage is like Open, but waits for the previous process to exit.
func (s *Service) AwaitStorage(ctx context.Context) (*Storage, error) {
	for began := time.Now(); ; {
		st, err := s.Open()
		heldByPredecessor := errors.Is(err, ErrLocked) && !s.dirReleased.Load()
		if !heldByPredecessor || time.Since(began) > lockWaitTime || !backoff.Sleep(ctx, lockPollInterval) {
			return st, err
		}
	}
}

// Close stops the replicas and the background jobs, and releases the state directory. Later calls are refused.
func (s *Service) Close() {
	s.openMu.Lock()
	s.closed = true
	st := s.storage.Swap(nil)
	s.openMu.Unlock()
	s.jobs.stop()
	if st == nil {
		return
	}
	s.stopListening(st.upgradeSocketServer)
	st.Replicas.Close()
	s.legacy.Close()
	st.lock.Close()
}

// IsUnopened reports whether this node has a replica of a group that does not run yet. Periodic work skips such a group, so that
// the groups in use start first.
func (s *Service) IsUnopened(key Key) bool {
	st := s.storage.Load()
	return st != nil && st.Replicas.IsUnopened(key.String())
}

// EnsureOpen returns an error if this node has a replica of a group, but cannot open it.
func (s *Service) EnsureOpen(key Key) error {
	if st := s.storage.Load(); st != nil {
		return st.Replicas.EnsureOpen(key.String())
	}
	return nil
}

// CellReplica returns this node's replica of a group, or nil if there is none, it is superseded, or EnsureOpen fails.
func (s *Service) CellReplica(v *perigee.View, key Key) *replica.Group {
	if st := s.storage.Load(); st != nil {
		if g := st.Replicas.Group(key.String()); g != nil && key.admits(v, g.Status().Group) && !s.isSuperseded(v, key, g.Status()) {
			return g
		}
	}
	return nil
}

// CreateGroup starts a new group from a staged database, with this node as its primary. If the group is cell 0, the
// function's further cells carry on.
func (s *Service) CreateGroup(st *Storage, key Key, generation uint64, db *store.DB) error {
	return s.createGroup(st, key, generation, db, replica.Origin{})
}

func (s *Service) createGroup(st *Storage, key Key, generation uint64, db *store.DB, origin replica.Origin) error {
	v := s.cfg.View()
	if !key.isReady(v) {
		_, err := key.Primary(v)
		return err
	}
	generation = max(generation, generationAboveCells(v, key))
	group := newGroupID(generation)
	if err := db.Update(store.NoSync, func(tx *store.Tx) error {
		s.prepareFork(key, group, origin.Group != 0 || !hasHadCells(v, key.Function), tx)
		if tx.Settings().Uses&store.Cells != 0 { // even an empty copy must be reconciled with the other cells
			tx.Fork(generation, time.Now())
		}
		settings := tx.Settings()
		settings.Number = max(settings.Number, generation)
		settings.ClosedAt = 0
		settings.Primary, settings.Region = string(s.cfg.Self.ID), s.cfg.Self.Region
		tx.SetSettings(settings)
		return nil
	}); err != nil {
		return err
	}

	if v.Desired.Functions[key.Function] == nil {
		s.reservations.add(key.Function)
	}
	return st.Replicas.FoundAfter(origin, key.String(), group, db)
}
