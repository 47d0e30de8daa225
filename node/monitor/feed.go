package monitor

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/trigger/events"
)

const (
	// A survey asks every node, and every node may survey. The interval grows with the cluster, so that the number of
	// surveys that a node answers per minute does not.
	minSurveyInterval     = 10 * time.Second
	surveyIntervalPerNode = 2 * time.Second

	// surveyWait limits how long a reader waits for a survey before it takes the previous one.
	surveyWait = 500 * time.Millisecond
	// maxOverdue is how long after its expiry a survey can still stand in. It is longer than any usual scrape interval.
	maxOverdue = 10 * time.Minute
)

// Feed shares the problems of the cluster's status between metrics and problem events. It surveys the cluster only while
// one of them reads it.
type Feed struct {
	monitor  *Monitor
	requests chan struct{} // capacity 1

	mu      sync.Mutex // guards the fields below
	last    survey
	arrived chan struct{} // closed when the requested survey is done; nil if none is requested
}

type survey struct {
	at, expires time.Time
	problems    []admin.Problem // do not modify
}

// NewFeed returns a Feed. It starts nothing.
func NewFeed(mon *Monitor) *Feed {
	return &Feed{monitor: mon, requests: make(chan struct{}, 1)}
}

// Run performs the requested surveys until ctx is canceled.
func (f *Feed) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.requests:
		}

		status := f.monitor.ClusterStatus(ctx, "")
		if ctx.Err() != nil { // all peers would seem unresponsive
			return nil
		}
		now, interval := time.Now(), max(minSurveyInterval, time.Duration(status.Nodes)*surveyIntervalPerNode)

		f.mu.Lock()
		f.last = survey{at: now, expires: now.Add(interval), problems: status.Problems}
		close(f.arrived)
		f.arrived = nil
		f.mu.Unlock()
	}
}

// latest returns a recent survey, or false if there is none yet.
func (f *Feed) latest(ctx context.Context) (survey, bool) {
	if arrived := f.requestIfExpired(); arrived != nil {
		select {
		case <-arrived:
		case <-time.After(surveyWait):
		case <-ctx.Done():
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	return f.last, time.Since(f.last.expires) < maxOverdue
}

// requestIfExpired returns nil if there is no new survey to wait for.
func (f *Feed) requestIfExpired() (arrived <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.arrived != nil || time.Now().Before(f.last.expires) {
		return nil
	}

	f.arrived = make(chan struct{})
	f.requests <- struct{}{}
	return f.arrived
}

// Observe returns the problems that may be reported to a revision, or false if they are not known yet.
func (f *Feed) Observe(ctx context.Context, receiver *perigee.Revision) (events.ProblemObservation, bool) {
	s, ok := f.latest(ctx)
	v := f.monitor.Gossip.View()
	fn := v.Desired.Functions[receiver.Manifest.Name]
	if !ok || fn == nil || time.Now().After(s.expires) {
		return events.ProblemObservation{}, false
	}

	// During a rollout, either revision may get the event.
	inScope := func(function string) bool {
		return f.monitor.Gossip.InScope(receiver.Author, function) && f.monitor.Gossip.InScope(fn.Live.Author, function)
	}
	return events.ProblemObservation{
		At:       s.at,
		Problems: diagnosis.ForReceiver(v, s.problems, fn, inScope),
		InScope:  inScope,
	}, true
}
