package state

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/atomicfile"
	"github.com/perigee-edge/perigee/state/engine"
)

// Earlier releases kept buckets in an embedded NATS server, below jetstream/. That directory moves to legacy/ when this
// release first starts, and disappears when all of its buckets are converted. A plain file takes its old name, so that an
// earlier release fails to open the state instead of serving empty buckets.
const (
	legacyStreamsDirName  = "jetstream"
	legacyDir             = "legacy"
	cleanShutdownFileName = "closed" // marks an orderly shutdown of the embedded server
	downgradeBlockerText  = "This directory holds state in a newer format. To go back to an earlier release, export and import the buckets.\n"
)

// Values of engine.Info.Role.
const (
	legacyRolePrimary  = ""
	legacyRoleSetAside = "aside"
)

const (
	// legacyCopyRetention is how long an old standby's copy stays after the state was converted elsewhere.
	legacyCopyRetention = 24 * time.Hour
	// unreachableStandbyWait is how long a conversion waits for an unreachable standby, which may have been promoted.
	// By then, gossip has reported a promotion that any running node knows of.
	unreachableStandbyWait = 20 * time.Second
)

// legacyData is the part of the state directory that has not been converted yet.
type legacyData struct {
	hasUnconvertedData atomic.Bool // the legacy/ directory still exists
	openedAt           time.Time   // when this process locked the state directory

	mu                  sync.Mutex // guards the fields below
	dir                 string
	engine              *engine.Engine
	conversionErrors    map[string]error // error of the last conversion attempt, by function
	conversionStartedAt map[string]time.Time
	engineClosed        bool

	convertMu sync.Mutex // held while buckets are converted or deleted
}

// moveToLegacyDir moves an earlier release's data to legacy/, where that release cannot open it. It is safe to repeat
// after a crash at any point.
func (l *legacyData) moveToLegacyDir(dir string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dir, l.openedAt = filepath.Join(dir, legacyDir), time.Now()
	streams := filepath.Join(dir, legacyStreamsDirName)
	info, err := os.Stat(streams)
	if err == nil && info.IsDir() {
		if err := os.MkdirAll(l.dir, 0o700); err != nil {
			return err
		}
		_ = os.Rename(filepath.Join(dir, cleanShutdownFileName), filepath.Join(l.dir, cleanShutdownFileName)) // if the clean shutdown marker is lost, the next start merely verifies all data
		if err := errors.Join(atomicfile.SyncDir(dir), os.Rename(streams, filepath.Join(l.dir, legacyStreamsDirName)), atomicfile.SyncDir(l.dir)); err != nil {
			return err
		}
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil || info.IsDir() {
		if err := atomicfile.WriteSync(streams, []byte(downgradeBlockerText)); err != nil {
			return err
		}
	}
	_, err = os.Stat(l.dir)
	if l.hasUnconvertedData.Store(err == nil); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// legacyBuckets returns the unconverted buckets of a function, or of all if function is "".
func (s *Service) legacyBuckets(function string) (list []*engine.Bucket, err error) {
	l := &s.legacy
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.engineClosed:
		return nil, retryLater("%s is stopping", s.cfg.Self.ID)
	case !l.hasUnconvertedData.Load():
		return nil, nil
	case l.engine == nil:
		if l.engine, err = engine.Open(engine.Config{Dir: l.dir, Logger: s.log, Stuck: s.cfg.Stuck}); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(l.engine.Buckets(), func(b *engine.Bucket) bool { return function != "" && b.Info().Function != function }), nil
}

func (l *legacyData) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.engineClosed = true; l.engine != nil {
		l.engine.Close()
	}
}

// removeIfEmpty stops the embedded server and deletes its directory once it has no buckets.
func (l *legacyData) removeIfEmpty() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.engine == nil || l.engineClosed || len(l.engine.Buckets()) > 0 {
		return nil
	}
	l.engine.Close()
	l.engine = nil
	l.hasUnconvertedData.Store(false)
	left, _ := os.ReadDir(filepath.Join(l.dir, legacyStreamsDirName, "$G", "streams"))
	beingDeleted := func(dir fs.DirEntry) bool { return strings.HasPrefix(dir.Name(), ".") } // by the server, in the background
	if unreadable := slices.DeleteFunc(left, beingDeleted); len(unreadable) > 0 {
		return fmt.Errorf("%s has %d unreadable buckets of an earlier release: delete the directory if they are not needed", l.dir, len(unreadable))
	}
	return os.RemoveAll(l.dir)
}

// recordConversion notes the start or the result of a conversion, and reports whether the result differs from the
// previous one.
func (l *legacyData) recordConversion(function string, done bool, err error) (changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conversionStartedAt == nil {
		l.conversionStartedAt, l.conversionErrors = map[string]time.Time{}, map[string]error{}
	}
	switch {
	case !done && l.conversionStartedAt[function].IsZero():
		l.conversionStartedAt[function] = time.Now()
	case done && err == nil:
		delete(l.conversionStartedAt, function)
		delete(l.conversionErrors, function)
	case done:
		changed = l.conversionErrors[function] == nil || l.conversionErrors[function].Error() != err.Error()
		l.conversionErrors[function] = err
	}
	return changed
}

func (l *legacyData) conversionStatus(function string) (started time.Time, failure error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conversionStartedAt[function], l.conversionErrors[function]
}

// serveWithoutReplica handles a request to the supposed primary when it has no replica. During a long conversion, reads
// are served from the old buckets, which nothing writes to any more.
func (s *Service) serveWithoutReplica(v *perigee.View, function, bucket string, r *http.Request) (*http.Response, error) {
	h := latestHome(v, function)
	if h == nil || h.Node != s.cfg.Self.ID {
		return nil, retryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, function)
	}
	if !isLegacyHome(h) && !s.legacy.hasUnconvertedData.Load() {
		return nil, retryLater("%s", lostPrimaryCopyText(function, h))
	}
	s.startConversion(function)
	if isRead(r) && perigee.CheckLabel(bucket) == nil {
		for _, b := range s.readableLegacyBuckets(function) {
			if b.Info().Name == bucket {
				resp, err := bucketReader{natsKeyspace{b, &s.listings}, &s.listings}.serve(r)
				if _, final := errors.AsType[*httpError](err); (err == nil || final) && s.replicaOf(v, function) == nil { // otherwise the conversion has finished and may have deleted the old bucket
					return resp, err
				}
			}
		}
	}
	if _, failure := s.legacy.conversionStatus(function); failure != nil {
		text := conversionFailureText(function, s.cfg.Self.ID, failure)
		if !isRead(r) && s.cfg.Full() != nil { // waiting does not help
			return nil, newHTTPError(http.StatusInsufficientStorage, "%s", text)
		}
		return nil, retryLater("%s", text)
	}
	return nil, retryLater("%s is converting the state of %s to the format of this release", s.cfg.Self.ID, function)
}

// readableLegacyBuckets returns a primary's old buckets once their conversion has taken too long to wait for.
func (s *Service) readableLegacyBuckets(function string) []*engine.Bucket {
	if started, _ := s.legacy.conversionStatus(function); started.IsZero() || time.Since(started) <= primaryDownWait {
		return nil
	}
	buckets, _ := s.legacyBuckets(function) // the conversion reports errors
	return slices.DeleteFunc(buckets, func(b *engine.Bucket) bool { return b.Info().Role != legacyRolePrimary })
}

func lostPrimaryCopyText(function string, h *perigee.Home) string {
	text := fmt.Sprintf("%s, the primary of the state of %s, has lost its copy: ", h.Node, function)
	if h.Standby != "" {
		return text + fmt.Sprintf("the standby %s takes over as primary when it is up", h.Standby)
	}
	return text + fmt.Sprintf("load a backup with `perigee restore --resume FILE`, or start empty with `perigee state reset %s`", function)
}

func conversionFailureText(function string, node perigee.NodeID, err error) string {
	return fmt.Sprintf("the state of %s is read-only until %s has converted it to the format of this release, which it keeps trying: %v", function, node, err)
}

// convertAll starts the conversion of every function that has old buckets.
func (s *Service) convertAll(context.Context) {
	buckets, err := s.legacyBuckets("")
	functions := map[string]bool{}
	for _, b := range buckets {
		functions[b.Info().Function] = true
	}
	for function := range functions {
		s.startConversion(function)
	}
	if err = errors.Join(err, s.legacy.removeIfEmpty()); s.legacy.recordConversion("", true, err) {
		s.log.Error("cannot read the state of an earlier release", "err", err)
	}
}

func (s *Service) startConversion(function string) {
	s.jobs.start("convert", function, func(ctx context.Context) {
		err := s.convertLegacyBuckets(ctx, function)
		if errors.Is(err, errStandbyMayBePromoted) || errors.Is(err, engine.ErrLocked) || ctx.Err() != nil {
			sleepContext(ctx, lockPollInterval)
		} else if s.legacy.recordConversion(function, true, err) {
			s.log.Error("cannot convert state to the format of this release; retrying", "function", function, "err", err)
		} else if err != nil {
			sleepContext(ctx, reopenDelay)
		}
	})
}

var errStandbyMayBePromoted = errors.New("the standby may have been promoted")

// confirmPrimary checks that the standby has not been promoted, which a node that has just started may not know yet.
// Converting the old primary's buckets would supersede the promoted standby's newer data.
func (s *Service) confirmPrimary(ctx context.Context, v *perigee.View, function string, h *perigee.Home) error {
	if h.Standby == "" || v.Desired.Revoked[h.Standby] {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*primaryDownWait)
	defer cancel()
	var kept []Kept
	body, err := requestFromPeer(ctx, s.cfg.Control(h.Standby), http.MethodGet, "/state/kept?function="+function, nil)
	if err == nil {
		err = json.Unmarshal(body, &kept)
	}
	standby := v.Observed.Nodes[h.Standby]
	down := standby != nil && (standby.State == perigee.NodeDead || standby.State == perigee.NodeLeft)
	tookOver := slices.ContainsFunc(kept, func(k Kept) bool { return k.Role != KeptAside && k.Number > h.Number })
	if waited := time.Since(s.legacy.openedAt) > unreachableStandbyWait; !waited && (tookOver || err != nil && !down) {
		return errStandbyMayBePromoted
	}
	return nil
}
