// Package legacy reads the buckets that earlier releases kept in an embedded NATS server, and converts them into replica
// groups. Old data must always open, so this package stays as long as upgrades from those releases are supported.
//
// Package group sees a Reader only as its Legacy interface, and runs the conversions as background jobs. The embedded
// server starts only if the state directory has old data, and stops when the last bucket is converted.
// Writes wait during a conversion, because accepting them would need the old replication code.
package legacy

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
)

// Earlier releases kept buckets in an embedded NATS server, below jetstream/. That directory moves to legacy/ when this
// release first starts, and disappears when all of its buckets are converted. A plain file takes its old name, so that an
// earlier release fails to open the state instead of serving empty buckets.
const (
	streamsDirName        = "jetstream"
	legacyDir             = "legacy"
	cleanShutdownFileName = "closed" // marks an orderly shutdown of the embedded server
	downgradeBlockerText  = "This directory holds state in a newer format. To go back to an earlier release, export and import the buckets.\n"
)

// Values of nats.Info.Role.
const (
	RolePrimary  = ""
	RoleSetAside = "aside"
)

const (
	// copyRetention is how long an old standby's copy stays after the state was converted elsewhere.
	copyRetention = 24 * time.Hour
	// unreachableStandbyWait is how long a conversion waits for an unreachable standby, which may have been promoted.
	// By then, gossip has reported a promotion that any running node knows of.
	unreachableStandbyWait = 20 * time.Second
	standbyTimeout         = 2 * time.Second       // how long the standby may take to list its buckets
	conversionWait         = time.Second           // how long reads wait for a conversion before they use the old buckets
	postponeDelay          = 50 * time.Millisecond // the pause before a postponed conversion is tried again
	retryDelay             = 10 * time.Second      // the pause after a conversion has failed twice in the same way

	entriesPerPage = 1000
)

// Config holds the dependencies of a Reader.
type Config struct {
	Dir     string // the state directory
	Self    perigee.NodeClaims
	View    func() *perigee.View
	Control func(perigee.NodeID) http.RoundTripper // reaches another node
	Full    func() error                           // returns an error while the disk is too full for new data
	Logger  *slog.Logger

	// Kind identifies calls to buckets, and Read answers such a call from an old bucket.
	Kind *group.Kind
	Read func(*nats.Bucket, *http.Request) (*http.Response, error)
	// Converted returns the labels of a function's buckets in this node's databases, including those that are set aside.
	Converted func(st *group.Storage, function string) ([]string, error)
}

// Reader is the part of the state directory that has not been converted yet. It implements group.Legacy.
type Reader struct {
	cfg    Config
	groups *group.Service
	dir    string // the legacy/ directory

	hasUnconvertedData atomic.Bool // dir still exists
	openedAt           time.Time   // when this process locked the state directory

	mu                  sync.Mutex // guards the fields below
	engine              *nats.Engine
	conversionErrors    map[string]error // error of the last conversion attempt, by function
	conversionStartedAt map[string]time.Time
	engineClosed        bool

	convertMu sync.Mutex // held while buckets are converted or deleted
}

// New returns a Reader that creates its groups in groups. It starts nothing.
func New(c Config, groups *group.Service) *Reader {
	return &Reader{cfg: c, groups: groups, dir: filepath.Join(c.Dir, legacyDir)}
}

// Pending reports whether any data has not been converted yet.
func (s *Reader) Pending() bool { return s.hasUnconvertedData.Load() }

// Open moves an earlier release's data to legacy/, where that release cannot open it. It is safe to repeat
// after a crash at any point.
func (s *Reader) Open() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	dir := s.cfg.Dir
	s.openedAt = time.Now()
	streams := filepath.Join(dir, streamsDirName)
	info, err := os.Stat(streams)
	if err == nil && info.IsDir() {
		if err := os.MkdirAll(s.dir, 0o700); err != nil {
			return err
		}
		_ = os.Rename(filepath.Join(dir, cleanShutdownFileName), filepath.Join(s.dir, cleanShutdownFileName)) // if the clean shutdown marker is lost, the next start merely verifies all data
		if err := errors.Join(osfile.SyncDir(dir), os.Rename(streams, filepath.Join(s.dir, streamsDirName)), osfile.SyncDir(s.dir)); err != nil {
			return err
		}
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil || info.IsDir() {
		if err := osfile.WriteSync(streams, []byte(downgradeBlockerText)); err != nil {
			return err
		}
	}
	_, err = os.Stat(s.dir)
	s.hasUnconvertedData.Store(err == nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Buckets returns the unconverted buckets of a function, or of all if function is "".
func (s *Reader) Buckets(function string) (list []*nats.Bucket, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.engineClosed:
		return nil, group.RetryLater("%s is stopping", s.cfg.Self.ID)
	case !s.hasUnconvertedData.Load():
		return nil, nil
	case s.engine == nil:
		if s.engine, err = nats.Open(nats.Config{Dir: s.dir, Logger: s.cfg.Logger}); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(s.engine.Buckets(), func(b *nats.Bucket) bool { return function != "" && b.Info().Function != function }), nil
}

// Close stops the embedded server.
func (s *Reader) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.engineClosed = true
	if s.engine != nil {
		s.engine.Close()
	}
}

// removeIfEmpty stops the embedded server and deletes its directory once it has no buckets.
func (s *Reader) removeIfEmpty() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.engine == nil || s.engineClosed || len(s.engine.Buckets()) > 0 {
		return nil
	}
	s.engine.Close()
	s.engine = nil
	s.hasUnconvertedData.Store(false)
	left, _ := os.ReadDir(filepath.Join(s.dir, streamsDirName, "$G", "streams"))
	beingDeleted := func(dir fs.DirEntry) bool { return strings.HasPrefix(dir.Name(), ".") } // by the server, in the background
	if unreadable := slices.DeleteFunc(left, beingDeleted); len(unreadable) > 0 {
		return fmt.Errorf("%s has %d unreadable buckets of an earlier release: delete the directory if they are not needed", s.dir, len(unreadable))
	}
	return os.RemoveAll(s.dir)
}
