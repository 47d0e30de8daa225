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
	"github.com/perigee-edge/perigee/internal/atomicfile"
	"github.com/perigee-edge/perigee/state/engine"
)

// Earlier releases kept buckets in an embedded NATS server, below jetstream/. That directory moves to legacy/ when this
// release first starts, and disappears when all of its buckets are converted. A plain file takes its old name, so that an
// earlier release fails to open the state instead of serving empty buckets.
const (
	streamsName = "jetstream"
	legacyDir   = "legacy"
	closedName  = "closed" // marks an orderly shutdown of the embedded server
	blockerText = "This directory holds state in a newer format. To go back to an earlier release, export and import the buckets.\n"
)

// Values of engine.Info.Role.
const (
	legacyPrimary = ""
	legacyAside   = "aside"
)

const (
	// keepLegacyCopy is how long an old standby's copy stays after the state was converted elsewhere.
	keepLegacyCopy = 24 * time.Hour
	// standbyWait is how long a conversion waits for an unreachable standby, which may have been promoted. By then, gossip
	// has reported a promotion that any running node knows of.
	standbyWait = 20 * time.Second
)

// legacyData is the part of the state directory that has not been converted yet.
type legacyData struct {
	pending atomic.Bool // legacy/ exists
	opened  time.Time   // when this process took the directory

	mu       sync.Mutex // guards the fields below
	dir      string
	engine   *engine.Engine
	failures map[string]error // of the last conversion, by function
	started  map[string]time.Time
	finished bool

	converting sync.Mutex // held while buckets are converted or deleted
}

// relocate moves an earlier release's data out of its reach. It can be repeated after a crash at any point.
func (l *legacyData) relocate(dir string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dir, l.opened = filepath.Join(dir, legacyDir), time.Now()
	streams := filepath.Join(dir, streamsName)
	info, err := os.Stat(streams)
	if err == nil && info.IsDir() {
		if err := os.MkdirAll(l.dir, 0o700); err != nil {
			return err
		}
		_ = os.Rename(filepath.Join(dir, closedName), filepath.Join(l.dir, closedName)) // without it, the data is only checked more thoroughly
		if err := errors.Join(atomicfile.SyncDir(dir), os.Rename(streams, filepath.Join(l.dir, streamsName)), atomicfile.SyncDir(l.dir)); err != nil {
			return err
		}
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil || info.IsDir() {
		if err := atomicfile.WriteSync(streams, []byte(blockerText)); err != nil {
			return err
		}
	}
	_, err = os.Stat(l.dir)
	if l.pending.Store(err == nil); errors.Is(err, fs.ErrNotExist) {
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
	case l.finished:
		return nil, retryLater("%s is stopping", s.cfg.Self.ID)
	case !l.pending.Load():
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
	if l.finished = true; l.engine != nil {
		l.engine.Close()
	}
}

// removeIfEmpty stops the embedded server and deletes its directory once it has no buckets.
func (l *legacyData) removeIfEmpty() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.engine == nil || l.finished || len(l.engine.Buckets()) > 0 {
		return nil
	}
	l.engine.Close()
	l.engine = nil
	l.pending.Store(false)
	left, _ := os.ReadDir(filepath.Join(l.dir, streamsName, "$G", "streams"))
	beingDeleted := func(dir fs.DirEntry) bool { return strings.HasPrefix(dir.Name(), ".") } // by the server, in the background
	if unreadable := slices.DeleteFunc(left, beingDeleted); len(unreadable) > 0 {
		return fmt.Errorf("%s has %d unreadable buckets of an earlier release: delete the directory if they are not needed", l.dir, len(unreadable))
	}
	return os.RemoveAll(l.dir)
}

// record notes the start or the result of a conversion, and reports whether the result differs from the previous one.
func (l *legacyData) record(function string, done bool, err error) (changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.started == nil {
		l.started, l.failures = map[string]time.Time{}, map[string]error{}
	}
	switch {
	case !done && l.started[function].IsZero():
		l.started[function] = time.Now()
	case done && err == nil:
		delete(l.started, function)
		delete(l.failures, function)
	case done:
		changed = l.failures[function] == nil || l.failures[function].Error() != err.Error()
		l.failures[function] = err
	}
	return changed
}

func (l *legacyData) progress(function string) (started time.Time, failure error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.started[function], l.failures[function]
}

// serveWithoutReplica handles a request to the supposed primary when it has no replica. During a long conversion, reads
// are served from the old buckets, which nothing writes to any more.
func (s *Service) serveWithoutReplica(v *perigee.View, function, bucket string, r *http.Request) (*http.Response, error) {
	h := latestHome(v, function)
	if h == nil || h.Node != s.cfg.Self.ID {
		return nil, retryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, function)
	}
	if !isLegacyHome(h) && !s.legacy.pending.Load() {
		return nil, retryLater("%s", missingText(function, h))
	}
	s.startConversion(function)
	if isRead(r) && perigee.CheckLabel(bucket) == nil {
		for _, b := range s.readableLegacyBuckets(function) {
			if b.Info().Name == bucket {
				resp, err := reader{streamKeyspace{b, &s.listings}, &s.listings}.serve(r)
				if _, final := errors.AsType[*problem](err); (err == nil || final) && s.replicaOf(v, function) == nil { // else it may have been deleted
					return resp, err
				}
			}
		}
	}
	if _, failure := s.legacy.progress(function); failure != nil {
		text := conversionFailureText(function, s.cfg.Self.ID, failure)
		if !isRead(r) && s.cfg.Full() != nil { // waiting does not help
			return nil, newProblem(http.StatusInsufficientStorage, "%s", text)
		}
		return nil, retryLater("%s", text)
	}
	return nil, retryLater("%s is converting the state of %s to the format of this release", s.cfg.Self.ID, function)
}

// readableLegacyBuckets returns a primary's old buckets once their conversion has taken too long to wait for.
func (s *Service) readableLegacyBuckets(function string) []*engine.Bucket {
	if started, _ := s.legacy.progress(function); started.IsZero() || time.Since(started) <= shortWait {
		return nil
	}
	buckets, _ := s.legacyBuckets(function) // the conversion reports errors
	return slices.DeleteFunc(buckets, func(b *engine.Bucket) bool { return b.Info().Role != legacyPrimary })
}

func missingText(function string, h *perigee.Home) string {
	text := fmt.Sprintf("%s, the primary of the state of %s, has lost its copy: ", h.Node, function)
	if h.Standby != "" {
		return text + fmt.Sprintf("%s takes over when it is up", h.Standby)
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
	if err = errors.Join(err, s.legacy.removeIfEmpty()); s.legacy.record("", true, err) {
		s.log.Error("cannot read the state of an earlier release", "err", err)
	}
}

func (s *Service) startConversion(function string) {
	s.jobs.start("convert", function, func(ctx context.Context) {
		err := s.convert(ctx, function)
		if errors.Is(err, errStandbyUnknown) || errors.Is(err, engine.ErrLocked) || ctx.Err() != nil {
			pause(ctx, lockPoll)
		} else if s.legacy.record(function, true, err) {
			s.log.Error("cannot convert state to the format of this release; retrying", "function", function, "err", err)
		} else if err != nil {
			pause(ctx, reopenDelay)
		}
	})
}

var errStandbyUnknown = errors.New("the standby may have been promoted")

// confirmPrimary checks that the standby has not taken over, which a node that has just started may not know yet. A
// converted primary would supersede it.
func (s *Service) confirmPrimary(ctx context.Context, v *perigee.View, function string, h *perigee.Home) error {
	if h.Standby == "" || v.Desired.Revoked[h.Standby] {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*shortWait)
	defer cancel()
	var kept []Kept
	body, err := request(ctx, s.cfg.Control(h.Standby), http.MethodGet, "/state/kept?function="+function, nil)
	if err == nil {
		err = json.Unmarshal(body, &kept)
	}
	standby := v.Observed.Nodes[h.Standby]
	down := standby != nil && (standby.State == perigee.NodeDead || standby.State == perigee.NodeLeft)
	tookOver := slices.ContainsFunc(kept, func(k Kept) bool { return k.Role != KeptAside && k.Number > h.Number })
	if waited := time.Since(s.legacy.opened) > standbyWait; !waited && (tookOver || err != nil && !down) {
		return errStandbyUnknown
	}
	return nil
}
