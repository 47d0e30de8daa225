package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/peercall"
)

const (
	// A revision's first run on a node is a canary run. It passes after canaryRequestsToPass
	// requests or after the configured canary run duration.
	canaryRequestsToPass = 20
	// A canary run fails after maxCanaryFailures failed requests, or if at least half of its requests have failed when
	// the time is up.
	maxCanaryFailures = 3
	// A canary run fails after the node has crashed maxCanaryNodeCrashes times during it. A single crash may be a
	// coincidence.
	maxCanaryNodeCrashes = 2

	// maxResponseWait limits how long a canary run waits for unanswered requests. It exceeds the default of limits.timeout.
	maxResponseWait = 35 * time.Second

	DefaultCanaryTime  = 2 * time.Second
	maxCanaryFileBytes = 4 << 10
)

// Canaries tracks the canary runs of revisions on this node. Each revision has a small state file that is written before
// its code runs, so that a node can count a crash during a canary run when it restarts.
type Canaries struct {
	dir      string
	duration time.Duration
	log      *slog.Logger
	onChange func() // called without mu after a change that must be published

	unanswered func(perigee.RevisionID) int // returns localRevision.unanswered; called with mu held

	mu     sync.Mutex // guards the fields below
	byRev  map[perigee.RevisionID]*canaryRun
	closed bool // writes are disabled because another process may own the files
}

// canaryRun is the canary state of one revision. The exported fields are persisted.
type canaryRun struct {
	State   perigee.Canary `json:"state"`
	Crashes int            `json:"deaths,omitempty"` // node crashes while State was Trying
	Reason  string         `json:"reason,omitempty"` // why it failed

	SplitFailedAt int64 `json:"split_failed_at,omitempty"` // when its traffic split was rolled back, in Unix seconds

	Responses perigee.RequestCounts `json:"responses,omitzero"` // its first responsesToJudge responses on this node

	unsaved            bool // Responses has changed since the last save
	serving            bool // the node ran the revision for clients in the last round
	isFirstRevision    bool // there is no earlier revision, so failed requests do not fail the canary run
	startedAt          time.Time
	requests, failures int
	hung               int // the failures that had no response after hangTime
	abandoned          int // further requests, whose clients gave up waiting
	probeResult        probeResult
	probeDone          chan struct{} // closed when result is set; nil if there is no probe
}

func (tr *canaryRun) isProbePending() bool {
	select {
	case <-tr.probeDone:
		return false
	default:
		return tr.probeDone != nil
	}
}

func (tr *canaryRun) failureSummary() string {
	if tr.hung > 0 {
		return fmt.Sprintf("%d of its first %d requests had no response after %v (set limits.timeout if they need longer)", tr.hung, tr.requests, hangTime)
	}
	return fmt.Sprintf("%d of its first %d requests failed", tr.failures, tr.requests)
}

// OpenCanaries loads the canary state from disk and counts a crash for each canary run that was still running.
func OpenCanaries(dir string, duration time.Duration, log *slog.Logger) (*Canaries, error) {
	t := &Canaries{dir: dir, duration: duration, log: log, onChange: func() {}, byRev: map[perigee.RevisionID]*canaryRun{}}
	t.unanswered = func(perigee.RevisionID) int { return 0 }
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open canary state: %w", err)
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("open canary state: %w", err)
	}

	for _, f := range files {
		id := perigee.RevisionID(f.Name())
		if strings.HasPrefix(f.Name(), ".") {
			_ = os.Remove(filepath.Join(dir, f.Name())) // left by an interrupted write
			continue
		}

		tr := &canaryRun{}
		b, err := os.ReadFile(filepath.Join(dir, f.Name()))
		// A file without a checksum line passes too, because earlier releases wrote none.
		b, checksumOK := digest.CutChecksumLine(b)
		isIntact := err == nil && checksumOK && len(b) <= maxCanaryFileBytes
		if !isIntact || json.Unmarshal(b, tr) != nil {
			tr = &canaryRun{State: perigee.Untried} // repeat the canary run
		}
		t.byRev[id] = tr
		if tr.State != perigee.Trying {
			continue
		}

		tr.State = perigee.Untried
		tr.Crashes++
		if tr.Crashes >= maxCanaryNodeCrashes {
			tr.State, tr.Reason = perigee.CanaryFailed, fmt.Sprintf("the node crashed %d times during the revision's canary run", tr.Crashes)
			log.Error("revision quarantined", "revision", id, "err", tr.Reason)
		}
		if err := t.save(id, tr); err != nil { // not fatal: begin refuses to run a canary run that it cannot save
			log.Warn("failed to record a crash during a canary run", "revision", id, "err", err)
		}
	}
	return t, nil
}

// register registers a revision if it is new to this node. passed reports whether it has already passed on other nodes.
func (t *Canaries) register(id perigee.RevisionID, passed func() bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byRev[id] != nil {
		return nil
	}
	tr := &canaryRun{State: perigee.Untried}
	if passed() {
		tr.State = perigee.CanaryNone
	}
	return t.put(id, tr)
}

// begin records that a canary run is starting. It returns an error if the revision has already failed, unless forced is set.
// It also fails if the state cannot be saved, because a crash would then go uncounted.
func (t *Canaries) begin(id perigee.RevisionID, isFirstRevision, probe, forced bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	if tr == nil {
		tr = &canaryRun{State: perigee.Untried}
	}
	switch {
	case tr.State == perigee.CanaryNone:
		return nil // already saved; a write would fail on a full disk
	case forced:
		tr.State = perigee.CanaryNone
		return t.put(id, tr)
	case tr.State == perigee.CanaryFailed:
		return fmt.Errorf("%w: %s", errCanaryFailed, tr.Reason)
	}
	tr.State, tr.isFirstRevision, tr.probeDone, tr.startedAt, tr.requests, tr.failures = perigee.Trying, isFirstRevision, nil, time.Time{}, 0, 0
	tr.serving, tr.hung, tr.abandoned = false, 0, 0
	if probe {
		tr.probeDone = make(chan struct{})
	}
	return t.put(id, tr)
}

// markLoaded starts the timer of a revision's canary run. A non-nil err is a load failure that is not the revision's
// fault, and postpones the run.
func (t *Canaries) markLoaded(id perigee.RevisionID, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	if tr == nil || tr.State != perigee.Trying {
		return
	}
	tr.startedAt = time.Now()
	if err != nil {
		tr.State = perigee.Untried
		if err := t.put(id, tr); err != nil {
			t.log.Warn("failed to record a postponed canary run", "revision", id, "err", err)
		}
	}
}

// errCanaryFailed is returned for a revision that failed on this node.
var errCanaryFailed = errors.New("the revision failed on this node")

// recordRequest counts a successful or failed request in a revision's canary run. It reports whether the run now has
// enough requests to pass.
func (t *Canaries) recordRequest(id perigee.RevisionID, failed bool) (due bool) {
	t.mu.Lock()
	tr := t.byRev[id]
	if tr == nil || tr.State != perigee.Trying {
		t.mu.Unlock()
		return false
	}
	tr.requests++
	if failed {
		tr.failures++
	}
	faults, why := tr.failures >= maxCanaryFailures && !tr.isFirstRevision, tr.failureSummary()
	due = tr.requests == canaryRequestsToPass
	t.mu.Unlock()
	if faults {
		t.fail(id, why)
	}
	return due
}

// recordCrash fails the canary run of a container whose server has exited, even if no request has noticed that.
func (t *Canaries) recordCrash(id perigee.RevisionID, why string) {
	t.mu.Lock()
	tr := t.byRev[id]
	fails := tr != nil && tr.State == perigee.Trying && !tr.isFirstRevision
	t.mu.Unlock()
	if fails {
		t.fail(id, why)
	}
}

// probePending reports whether a revision's probe is still pending.
func (t *Canaries) probePending(id perigee.RevisionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	return tr != nil && tr.State == perigee.Trying && tr.isProbePending()
}

// recordProbe records a probe result.
func (t *Canaries) recordProbe(id perigee.RevisionID, got probeResult) {
	t.mu.Lock()
	tr := t.byRev[id]
	failsEvenFirstRevision := got.neverStarted || got.usedHealthPath
	fails := got.failed && tr != nil && (failsEvenFirstRevision || !tr.isFirstRevision)
	t.mu.Unlock()
	if fails {
		t.fail(id, got.summary)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if got.failed && !fails {
		got.summary += "; the revision goes live anyway, because there is no earlier revision"
	}
	if tr != nil && tr.isProbePending() {
		tr.probeResult = got
		close(tr.probeDone)
	}
}

// awaitProbe waits for a revision's probe result and reports whether there is a probe. The result has no text if ctx
// was canceled first.
func (t *Canaries) awaitProbe(ctx context.Context, id perigee.RevisionID) (got probeResult, probed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	if tr == nil || tr.probeDone == nil {
		return got, false
	}
	answered := tr.probeDone
	t.mu.Unlock()
	select {
	case <-answered:
	case <-ctx.Done():
	}
	t.mu.Lock()
	return tr.probeResult, true
}

// timeCanaryRuns restarts the timers of the canary runs that cannot get requests, because their deploy is not recorded
// yet or has been replaced. Such a revision must not pass by doing nothing. It returns when the next timer expires, or
// zero if none is running.
func (t *Canaries) timeCanaryRuns(serving map[perigee.RevisionID]bool, now time.Time) (next time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, tr := range t.byRev {
		if tr.State != perigee.Trying || tr.startedAt.IsZero() {
			continue
		}

		if !serving[id] || !tr.serving {
			tr.startedAt = now
		}
		tr.serving = serving[id]

		due := tr.startedAt.Add(t.duration)
		isEarliest := next.IsZero() || due.Before(next)
		if !tr.serving || !isEarliest {
			continue
		}
		if due.After(now) || tr.isProbePending() || t.awaitsResponses(id, tr, now) {
			next = due
		}
	}
	return next
}

// awaitsResponses reports whether a canary run whose time is up would fail if its unanswered requests did. Otherwise a
// revision that hangs would pass before its first request times out. The caller holds mu.
func (t *Canaries) awaitsResponses(id perigee.RevisionID, tr *canaryRun, now time.Time) bool {
	open := t.unanswered(id) + tr.abandoned
	couldFail := open > 0 && 2*(tr.failures+open) >= tr.requests+open && !tr.isFirstRevision
	return couldFail && now.Sub(tr.startedAt) < t.duration+maxResponseWait
}

// finishDueCanaryRuns decides the canary runs that have reached their time limit or request count.
func (t *Canaries) finishDueCanaryRuns(now time.Time) {
	var changed bool
	failed := map[perigee.RevisionID]string{}
	t.mu.Lock()
	for id, tr := range t.byRev {
		isRunning := tr.State == perigee.Trying && !tr.startedAt.IsZero()
		isDue := tr.requests >= canaryRequestsToPass || now.Sub(tr.startedAt) >= t.duration
		if !isRunning || tr.isProbePending() || !isDue {
			continue
		}

		// Failed requests do not stop a first revision, because no earlier one could serve instead.
		if tr.failures > 0 && 2*tr.failures >= tr.requests && !tr.isFirstRevision {
			failed[id] = tr.failureSummary()
			continue
		}
		if tr.requests < canaryRequestsToPass && t.awaitsResponses(id, tr, now) {
			continue
		}
		if tr.abandoned >= maxCanaryFailures && tr.abandoned > tr.requests && !tr.isFirstRevision {
			failed[id] = fmt.Sprintf("the clients of %d of its first %d requests gave up waiting for a response", tr.abandoned, tr.abandoned+tr.requests)
			continue
		}

		tr.State, tr.Crashes = perigee.CanaryNone, 0
		if err := t.put(id, tr); err != nil {
			t.log.Warn("failed to record a successful canary run", "revision", id, "err", err)
		}
		changed = true
		t.log.Info("revision passed its canary run", "revision", id)
	}
	t.mu.Unlock()

	for id, why := range failed {
		t.fail(id, why)
	}
	if changed {
		t.onChange()
	}
}

// fail marks a revision's canary run as failed.
func (t *Canaries) fail(id perigee.RevisionID, why string) {
	t.mu.Lock()
	tr := t.byRev[id]
	isUndecided := tr != nil && tr.State != perigee.CanaryNone && tr.State != perigee.CanaryFailed
	if t.closed || !isUndecided {
		t.mu.Unlock()
		return
	}

	tr.State, tr.Reason = perigee.CanaryFailed, why
	if err := t.put(id, tr); err != nil {
		t.log.Warn("failed to record a failed canary run", "revision", id, "err", err)
	}
	t.mu.Unlock()
	t.log.Error("revision quarantined", "revision", id, "err", why)
	t.onChange()
}

// Rest prepares for a clean exit. It resets running canary runs so that the next process repeats them without counting a
// crash, and disables further writes.
func (t *Canaries) Rest() {
	t.saveResponses()
	t.mu.Lock()
	defer t.mu.Unlock()
	defer func() { t.closed = true }()
	for id, tr := range t.byRev {
		if tr.State == perigee.Trying {
			tr.State = perigee.Untried
			if err := t.put(id, tr); err != nil {
				t.log.Warn("failed to record an interrupted canary run", "revision", id, "err", err)
			}
		}
	}
}

// dropUnknownRevisions deletes the state of revisions that no longer exist.
func (t *Canaries) dropUnknownRevisions(known func(perigee.RevisionID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.byRev {
		if !known(id) && !t.closed {
			delete(t.byRev, id)
			if err := os.Remove(filepath.Join(t.dir, string(id))); err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.log.Warn("failed to delete a revision's canary state", "revision", id, "err", err)
			}
		}
	}
}

// state returns the state of a revision's canary run and the reason for any failure.
func (t *Canaries) state(id perigee.RevisionID) (perigee.Canary, string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if tr := t.byRev[id]; tr != nil {
		return tr.State, tr.Reason
	}
	return perigee.CanaryNone, ""
}

// publishedStates returns the states of canary runs to publish in the node's gossip status. Runs that have passed are
// omitted.
func (t *Canaries) publishedStates() map[perigee.RevisionID]perigee.Canary {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out map[perigee.RevisionID]perigee.Canary
	for id, tr := range t.byRev {
		if tr.State != perigee.CanaryNone {
			if out == nil {
				out = map[perigee.RevisionID]perigee.Canary{}
			}
			out[id] = tr.State
		}
	}
	return out
}

// put stores the state of a canary run in memory and on disk. The caller holds mu.
func (t *Canaries) put(id perigee.RevisionID, tr *canaryRun) error {
	if t.closed {
		return peercall.ErrRestarts
	}
	t.byRev[id] = tr
	return t.save(id, tr)
}

// save writes the state file of a canary run atomically. It does not fsync, because the file only has to survive a
// process crash.
func (t *Canaries) save(id perigee.RevisionID, tr *canaryRun) error {
	b, err := json.Marshal(tr)
	if err != nil {
		return err
	}
	if err := osfile.WriteAtomic(filepath.Join(t.dir, string(id)), digest.AppendChecksumLine(b)); err != nil {
		return fmt.Errorf("save the canary state of revision %s: %w", id, err)
	}
	return nil
}
