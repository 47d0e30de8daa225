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
	"github.com/perigee-edge/perigee/internal/atomicfile"
	"github.com/perigee-edge/perigee/internal/digest"
	"github.com/perigee-edge/perigee/node/control"
)

const (
	// A revision that a node has for the first time is tried: it passes after trialRequests requests, or
	// after Config.Trial when fewer come.
	trialRequests = 20
	// trialFaults of the first trialRequests requests end the trial as failed; fewer do, if they are
	// at least half of those that came when the time is over.
	trialFaults = 3
	// trialDeaths of this node while it tried a revision end the trial as failed. One may be chance.
	trialDeaths = 2

	DefaultTrial = 2 * time.Second
	maxTrialFile = 4 << 10
)

// Trials is what this node knows of the revisions it ran, or is about to run, for the first time. It
// is kept on disk, one small file a revision, written before the revision can do harm: a node that
// dies with a revision under trial counts that death when it starts again.
type Trials struct {
	dir  string
	soak time.Duration
	log  *slog.Logger
	told func() // called without mu, after something changed that other nodes are to hear

	mu     sync.Mutex // guards all
	byRev  map[perigee.RevisionID]*trial
	rested bool // another process may have the files
}

// trial is one revision's. The exported fields are on disk.
type trial struct {
	State  perigee.Trial `json:"state"`
	Deaths int           `json:"deaths,omitempty"` // how often this node died while State was Trying
	Reason string        `json:"reason,omitempty"` // why it failed

	lenient   bool // there is nothing to go back to: faults do not end it
	began     time.Time
	done, bad int
	result    probeResult
	answered  chan struct{} // closed when result is set; nil = nothing was asked
}

func (tr *trial) probing() bool {
	select {
	case <-tr.answered:
		return false
	default:
		return tr.answered != nil
	}
}

func (tr *trial) faults() string {
	return fmt.Sprintf("%d of its first %d requests failed", tr.bad, tr.done)
}

// OpenTrials reads what a former process knew, and counts its death if it tried something.
func OpenTrials(dir string, soak time.Duration, log *slog.Logger) (*Trials, error) {
	t := &Trials{dir: dir, soak: soak, log: log, told: func() {}, byRev: map[perigee.RevisionID]*trial{}}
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
			_ = os.Remove(filepath.Join(dir, f.Name())) // half a write
			continue
		}
		tr := &trial{}
		b, err := os.ReadFile(filepath.Join(dir, f.Name()))
		b, whole := digest.CutLine(b)
		if err != nil || !whole || len(b) > maxTrialFile || json.Unmarshal(b, tr) != nil {
			tr = &trial{State: perigee.Untried} // it is tried anew
		}
		t.byRev[id] = tr
		if tr.State != perigee.Trying {
			continue
		}
		tr.State = perigee.Untried
		if tr.Deaths++; tr.Deaths >= trialDeaths {
			tr.State, tr.Reason = perigee.TrialFailed, fmt.Sprintf("the node crashed %d times during the revision's canary run", tr.Deaths)
			log.Error("revision quarantined", "revision", id, "err", tr.Reason)
		}
		if err := t.save(id, tr); err != nil { // a node must start; what can't be noted is not tried, see begin
			log.Warn("failed to record a crash during a canary run", "revision", id, "err", err)
		}
	}
	return t, nil
}

// expect notes a revision that this node has no word of yet: passed tells whether others proved it.
func (t *Trials) expect(id perigee.RevisionID, passed func() bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byRev[id] != nil {
		return nil
	}
	tr := &trial{State: perigee.Untried}
	if passed() {
		tr.State = perigee.TrialNone
	}
	return t.put(id, tr)
}

// begin notes that a revision is about to run here for the first time. It returns an error for one
// that failed, unless forced, and when the note can't be written: what is not noted must not run.
func (t *Trials) begin(id perigee.RevisionID, lenient, probe, forced bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	if tr == nil {
		tr = &trial{State: perigee.Untried}
	}
	switch {
	case tr.State == perigee.TrialNone:
		return nil // it is on disk already, and a full one takes no note
	case forced:
		tr.State = perigee.TrialNone
		return t.put(id, tr)
	case tr.State == perigee.TrialFailed:
		return fmt.Errorf("%w: %s", errFailedTrial, tr.Reason)
	}
	tr.State, tr.lenient, tr.answered, tr.began, tr.done, tr.bad = perigee.Trying, lenient, nil, time.Time{}, 0, 0
	if probe {
		tr.answered = make(chan struct{})
	}
	return t.put(id, tr)
}

// loaded starts the time of a trial; with an error, which says nothing of the revision, it is put off.
func (t *Trials) loaded(id perigee.RevisionID, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	if tr == nil || tr.State != perigee.Trying {
		return
	}
	tr.began = time.Now()
	if err != nil {
		tr.State = perigee.Untried
		if err := t.put(id, tr); err != nil {
			t.log.Warn("failed to record a postponed canary run", "revision", id, "err", err)
		}
	}
}

// errFailedTrial is returned for a revision that failed on this node.
var errFailedTrial = errors.New("the revision failed on this node")

// note counts a request that a revision answered, or spoilt.
func (t *Trials) note(id perigee.RevisionID, bad bool) {
	t.mu.Lock()
	tr := t.byRev[id]
	if tr == nil || tr.State != perigee.Trying {
		t.mu.Unlock()
		return
	}
	tr.done++
	if bad {
		tr.bad++
	}
	faults, why := tr.bad >= trialFaults && !tr.lenient, tr.faults()
	t.mu.Unlock()
	if faults {
		t.fail(id, why)
	}
}

// asks reports whether this node is to ask a revision something, and has no answer yet.
func (t *Trials) asks(id perigee.RevisionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	return tr != nil && tr.State == perigee.Trying && tr.probing()
}

// probed notes how a revision answered this node.
func (t *Trials) probed(id perigee.RevisionID, got probeResult) {
	t.mu.Lock()
	tr := t.byRev[id]
	fails := got.bad && tr != nil && (got.health || !tr.lenient)
	t.mu.Unlock()
	if fails {
		t.fail(id, got.text)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if got.bad && !fails {
		got.text += "; it goes live anyway, because there is no earlier revision"
	}
	if tr != nil && tr.probing() {
		tr.result = got
		close(tr.answered)
	}
}

// probeOf waits for what a revision that is tried answers this node, and reports whether anything was asked. The
// result has no text if ctx ended before.
func (t *Trials) probeOf(ctx context.Context, id perigee.RevisionID) (got probeResult, asked bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	if tr == nil || tr.answered == nil {
		return got, false
	}
	answered := tr.answered
	t.mu.Unlock()
	select {
	case <-answered:
	case <-ctx.Done():
	}
	t.mu.Lock()
	return tr.result, true
}

// settle ends the trials whose time is over, or that have seen enough.
func (t *Trials) settle(now time.Time) {
	var changed bool
	failed := map[perigee.RevisionID]string{}
	t.mu.Lock()
	for id, tr := range t.byRev {
		over := now.Sub(tr.began) >= t.soak
		if tr.State != perigee.Trying || tr.began.IsZero() || tr.probing() || tr.done < trialRequests && !over {
			continue
		}
		if tr.bad > 0 && 2*tr.bad >= tr.done && !tr.lenient {
			failed[id] = tr.faults()
			continue
		}
		tr.State, tr.Deaths = perigee.TrialNone, 0
		if err := t.put(id, tr); err != nil {
			t.log.Warn("failed to record a successful canary run", "revision", id, "err", err)
		}
		changed = true
		t.log.Info("revision passed", "revision", id)
	}
	t.mu.Unlock()
	for id, why := range failed {
		t.fail(id, why)
	}
	if changed {
		t.told()
	}
}

// fail ends a trial.
func (t *Trials) fail(id perigee.RevisionID, why string) {
	t.mu.Lock()
	tr := t.byRev[id]
	if t.rested || tr == nil || tr.State == perigee.TrialNone || tr.State == perigee.TrialFailed {
		t.mu.Unlock()
		return
	}
	tr.State, tr.Reason = perigee.TrialFailed, why
	if err := t.put(id, tr); err != nil {
		t.log.Warn("failed to record a failed canary run", "revision", id, "err", err)
	}
	t.mu.Unlock()
	t.log.Error("revision quarantined", "revision", id, "err", why)
	t.told()
}

// Rest ends the life of a process in good order: what was tried is tried again by the next. Nothing is noted
// from then on.
func (t *Trials) Rest() {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer func() { t.rested = true }()
	for id, tr := range t.byRev {
		if tr.State == perigee.Trying {
			tr.State = perigee.Untried
			if err := t.put(id, tr); err != nil {
				t.log.Warn("failed to record an interrupted canary run", "revision", id, "err", err)
			}
		}
	}
}

// forget drops the revisions that nothing knows any more.
func (t *Trials) forget(known func(perigee.RevisionID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.byRev {
		if !known(id) && !t.rested {
			delete(t.byRev, id)
			if err := os.Remove(filepath.Join(t.dir, string(id))); err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.log.Warn("failed to delete a revision's canary state", "revision", id, "err", err)
			}
		}
	}
}

// state returns what other nodes are to hear of a revision.
func (t *Trials) state(id perigee.RevisionID) (perigee.Trial, string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if tr := t.byRev[id]; tr != nil {
		return tr.State, tr.Reason
	}
	return perigee.TrialNone, ""
}

// row returns what this node's row says: nothing of what passed.
func (t *Trials) row() map[perigee.RevisionID]perigee.Trial {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out map[perigee.RevisionID]perigee.Trial
	for id, tr := range t.byRev {
		if tr.State != perigee.TrialNone {
			if out == nil {
				out = map[perigee.RevisionID]perigee.Trial{}
			}
			out[id] = tr.State
		}
	}
	return out
}

// put notes a trial in memory and on disk; mu is held.
func (t *Trials) put(id perigee.RevisionID, tr *trial) error {
	if t.rested {
		return control.ErrRestarts
	}
	t.byRev[id] = tr
	return t.save(id, tr)
}

// save writes the file whole or not at all. It is not synced: what it guards against is the death of
// a process, which the system's cache outlives.
func (t *Trials) save(id perigee.RevisionID, tr *trial) error {
	b, err := json.Marshal(tr)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(t.dir, string(id)), digest.WithLine(b)); err != nil {
		return fmt.Errorf("save the canary state of revision %s: %w", id, err)
	}
	return nil
}
