package worker

import (
	"fmt"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// reconcileSplit does this node's part in a function's traffic split. It rolls back a candidate that fails too often,
// and otherwise replicates the candidate to the nodes that the plan chose for the live revision. It returns the report
// to publish.
func (r *Replicator) reconcileSplit(view *perigee.View, s *placement.Split, plan placement.Plan, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) perigee.SplitReport {
	candidate := s.CandidateFunction()
	r.rollBackIfFailed(s, now)
	report := r.splitMeter.report(s.Candidate, s.Phase(), now)
	report.Failure, report.FailedAt = r.cfg.Canaries.splitFailure(s.Candidate)

	want := r.desiredStateOfLiveRevision(view, candidate, plan)
	switch {
	case report.FailedAt != 0: // keep the bundle, in case the user promotes the revision anyway
		targets[s.Candidate] = desiredRevisionState{
			replicaState: perigee.Held,
			keepBundle:   want.keepBundle,
			rollbackOnly: true,
		}
		if want.keepBundle && r.replicaState(s.Candidate) == perigee.Absent && r.cfg.Store.HasRevision(candidate.Live) {
			r.replicateInBackground(candidate.Live, perigee.Held, now) // advertise it again after a restart
		}
		return report
	case s.Canary == r.cfg.Self().ID:
		want = desiredRevisionState{replicaState: perigee.Warm, keepBundle: true}
	case !s.Running():
		want.replicaState = min(want.replicaState, perigee.Held)
	}
	targets[s.Candidate] = want
	if r.replicaState(s.Candidate) < want.replicaState {
		r.replicateInBackground(candidate.Live, want.replicaState, now)
	}
	r.reloadIfSecretsChanged(view, candidate.Live, now)
	return report
}

// rollBackIfFailed marks the candidate as failed on this node if its error rate is too high, or if another node has
// marked it. Every node saves the verdict, so that the rollback outlasts the node that decided it.
func (r *Replicator) rollBackIfFailed(s *placement.Split, now time.Time) {
	reason, at := s.Reason, s.RolledBackAt
	if s.State != placement.SplitRolledBack {
		if reason = s.ExcessErrors(); reason == "" {
			return
		}
	} else if state, why := r.cfg.Canaries.state(s.Candidate); state == perigee.CanaryFailed && at.IsZero() {
		reason = fmt.Sprintf("it failed its canary trial on %s: %.300s", r.cfg.Self().ID, why)
	}
	if at.IsZero() {
		at = now
	}
	if r.cfg.Canaries.failSplit(s.Candidate, reason, at) {
		r.log.Warn("traffic split rolled back", "function", s.CandidateFunction().Name, "revision", s.Candidate, "reason", reason)
	}
}

// isSplitCandidate reports whether a revision is the candidate in its function's traffic split.
func (r *Replicator) isSplitCandidate(rev *perigee.Revision) bool {
	fn := r.cfg.Gossip.View().Desired.Functions[rev.Manifest.Name]
	return fn != nil && fn.Split != nil && fn.Split.Candidate.ID == rev.ID
}

// failSplit marks a split's candidate as failed, even if it has passed its canary run. It reports whether the mark is
// new.
func (t *Canaries) failSplit(id perigee.RevisionID, reason string, at time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	tr := t.byRev[id]
	if tr == nil {
		tr = &canaryRun{}
	}
	if t.closed || tr.SplitFailedAt != 0 {
		return false
	}
	tr.State, tr.Reason, tr.SplitFailedAt = perigee.CanaryFailed, reason, at.Unix()
	if err := t.put(id, tr); err != nil {
		t.log.Warn("failed to record the rollback of a traffic split", "revision", id, "err", err)
	}
	return true
}

// splitFailure returns the arguments of failSplit for a revision, or zero values if it was not called.
func (t *Canaries) splitFailure(id perigee.RevisionID) (reason string, unixTime int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if tr := t.byRev[id]; tr != nil && tr.SplitFailedAt != 0 {
		return tr.Reason, tr.SplitFailedAt
	}
	return "", 0
}

// clearSplitFailure undoes failSplit for a revision that the user has forced to go live.
func (t *Canaries) clearSplitFailure(id perigee.RevisionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if tr := t.byRev[id]; tr != nil && tr.SplitFailedAt != 0 && !t.closed {
		tr.State, tr.Reason, tr.SplitFailedAt = perigee.CanaryNone, "", 0
		if err := t.put(id, tr); err != nil {
			t.log.Warn("failed to record a forced promotion", "revision", id, "err", err)
		}
	}
}

const (
	// A split's recent counts cover the last splitBuckets periods of splitBucketWidth, including the current one.
	splitBuckets     = 10
	splitBucketWidth = 30 * time.Second

	// splitReportInterval limits how often the published counts change, because each change rebuilds the View.
	splitReportInterval = time.Second
)

// splitMeter counts the requests of traffic splits that enter the cluster at this node. The zero value is ready, and
// it is safe for concurrent use.
type splitMeter struct {
	mu          sync.Mutex // guards the fields below
	byCandidate map[perigee.RevisionID]*splitCounter
	published   map[perigee.RevisionID]perigee.SplitReport // replaced, never modified
}

type splitCounter struct {
	total       perigee.SplitCounts
	clients     [2][]uint64 // the first minClientsToLimit clients of the live revision and the candidate
	phase       string      // the counts below belong to this phase of the split
	sinceChange perigee.SplitCounts
	buckets     [splitBuckets]struct {
		period int64 // number of the period that the counts belong to
		counts perigee.SplitCounts
		errors [2]errorsByClient
	}
	errors     [2]errorsByClient // of the live revision and the candidate, since the change
	lastReport perigee.SplitReport
	reportedAt time.Time
}

func splitPeriod(now time.Time) int64 { return now.UnixNano() / int64(splitBucketWidth) }

// CountSplitRequest counts a finished request of one of the two revisions in a traffic split.
// It limits the weight of a single client's errors.
func (r *Replicator) CountSplitRequest(s *placement.Split, client string, toCandidate, failed bool) {
	r.splitMeter.count(s.Candidate, s.Phase(), maphash.String(clientSeed, client), toCandidate, failed, time.Now())
}

var clientSeed = maphash.MakeSeed()

func (m *splitMeter) count(candidate perigee.RevisionID, phase string, client uint64, toCandidate, failed bool, now time.Time) {
	var one perigee.SplitCounts
	side, i := &one.Live, 0
	if toCandidate {
		side, i = &one.Candidate, 1
	}
	side.Requests = 1
	if failed {
		side.Errors = 1
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.byCandidate[candidate]
	if c == nil {
		if m.byCandidate == nil {
			m.byCandidate = map[perigee.RevisionID]*splitCounter{}
		}
		c = &splitCounter{phase: phase}
		m.byCandidate[candidate] = c
	}
	if len(c.clients[i]) < minClientsToLimit && !slices.Contains(c.clients[i], client) {
		c.clients[i] = append(c.clients[i], client)
	}
	c.total.Add(one)
	if phase != c.phase {
		return
	}
	period := splitPeriod(now)
	b := &c.buckets[period%splitBuckets]
	if b.period != period {
		b.period, b.counts, b.errors = period, perigee.SplitCounts{}, [2]errorsByClient{}
	}
	b.counts.Add(one)
	c.sinceChange.Add(one)
	if failed {
		b.errors[i].add(client)
		c.errors[i].add(client)
	}
}

// report returns a split's counts, which are at most splitReportInterval old. It starts a new phase if needed.
func (m *splitMeter) report(candidate perigee.RevisionID, phase string, now time.Time) perigee.SplitReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.byCandidate[candidate]
	if c == nil {
		return perigee.SplitReport{}
	}
	if phase != c.phase {
		*c = splitCounter{total: c.total, clients: c.clients, phase: phase}
	}
	if now.Sub(c.reportedAt) >= splitReportInterval {
		c.lastReport, c.reportedAt = perigee.SplitReport{Total: c.total, Phase: phase, SinceChange: c.sinceChange}, now
		recent := [2]errorsByClient{{}, {}}
		for _, b := range c.buckets {
			if splitPeriod(now)-b.period < splitBuckets {
				c.lastReport.Recent.Add(b.counts)
				for i, errors := range b.errors {
					for client, n := range errors {
						recent[i][client] += n
					}
				}
			}
		}
		c.limitBusiestClient(&c.lastReport.SinceChange, c.errors)
		c.limitBusiestClient(&c.lastReport.Recent, recent)
	}
	return c.lastReport
}

// limitBusiestClient applies errorsByClient.limit to each revision that has enough clients.
func (c *splitCounter) limitBusiestClient(counts *perigee.SplitCounts, errors [2]errorsByClient) {
	for i, side := range [...]*perigee.RequestCounts{&counts.Live, &counts.Candidate} {
		if len(c.clients[i]) == minClientsToLimit {
			errors[i].limit(side)
		}
	}
}

// setReports sets the reports to publish, and discards the counts of splits that are not among them.
func (m *splitMeter) setReports(reports map[perigee.RevisionID]perigee.SplitReport) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.published = reports
	for id := range m.byCandidate {
		if _, ok := reports[id]; !ok {
			delete(m.byCandidate, id)
		}
	}
}

func (m *splitMeter) reports() map[perigee.RevisionID]perigee.SplitReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.published
}
