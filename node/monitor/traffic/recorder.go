// Package traffic records the requests that a gateway receives, and answers questions about them for the whole cluster.
//
// A Recorder keeps five things: totals per function for Prometheus, a day of statistics per minute, a bounded number of
// recent requests, a bounded table of routes, and the latest uncaught exception of each function that runs on this node.
// Statistics contain only counts and names from the cluster's configuration, so they are saved to disk (files.go) and may
// pass through any node. The last three contain paths or error messages. They stay in memory, and are sent only to nodes
// within their function's residency and their object's jurisdiction.
//
// An Archive keeps failed and slow requests and the functions' log lines on disk (segment.go), under the same rules.
//
// A Service combines the Recorders of all nodes for the admin API. Nodes use these routes on the control connection:
//
//	GET /traffic        ?q= a selection as JSON -> tables in the encoding of table.go
//	GET /requests       lines of admin.TailEvent, with empty lines as heartbeats
//	GET /requests/{id}  an admin.RequestLookup
//	GET /symptoms       ?function= those whose routes are wanted -> a symptomReport as JSON
//	POST /erase-logs    ?function= and an admin.Search -> the number of erased entries
//
// The asking node names the user's key, and the answering node applies that key's scope. Service.Run and Archive.Run
// own the only goroutines that outlive a call.
package traffic

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// request is a finished request.
type request = edgeproxy.RequestSummary

// Recorder records the requests of one gateway. It is safe for concurrent use.
//
// Requests are first appended to one of several batches, and the shared state is locked only once per full batch.
// Readers flush the batches first, so they see every request that has been observed.
type Recorder struct {
	// Archive receives the failed and slow requests. It is optional, and must be set before any use.
	Archive *Archive

	batches []batch

	mu          sync.Mutex // guards the fields below; acquired after the lock of a batch
	openMinutes map[int64]table
	totals      functionTotals
	recent      recentRequests
	routes      Routes
	uncaught    UncaughtLog
	followers   []*follower

	history history
}

const batchSize = 32

type batch struct {
	mu       sync.Mutex
	requests []request
	_        [96]byte // keeps batches on separate cache lines
}

// NewRecorder returns an empty Recorder.
func NewRecorder() *Recorder {
	return &Recorder{
		batches:     make([]batch, 2*runtime.GOMAXPROCS(0)),
		openMinutes: map[int64]table{},
		totals:      functionTotals{},
		routes:      Routes{},
		uncaught:    UncaughtLog{},
		history:     history{maxBytes: maxHistoryBytes, since: minuteOf(time.Now())},
	}
}

// Observe records a request. It does not allocate, except for the first requests of a function in each minute,
// for new routes, and for failed or slow requests.
func (r *Recorder) Observe(s edgeproxy.RequestSummary) {
	b := r.lockBatch()
	if b.requests = append(b.requests, s); len(b.requests) >= batchSize {
		r.flushBatchLocked(b)
	}
	b.mu.Unlock()
}

// ObserveEvent shows an event of a Durable Object to the clients that follow requests, and keeps it if it has failed. It is
// no request, so the statistics do not count it.
func (r *Recorder) ObserveEvent(s edgeproxy.RequestSummary) {
	s.Outcome = reqctx.OutcomeOf(reqctx.OutcomeFacts{Status: s.Status, Interrupted: s.Failure != nil})

	r.mu.Lock()
	defer r.mu.Unlock()
	if s.Failure != nil {
		r.rememberLocked(&s)
	}
	for _, f := range r.followers {
		f.offer(&s)
	}
}

// lockBatch locks a batch, and waits only if all of them are in use.
func (r *Recorder) lockBatch() *batch {
	first := rand.IntN(len(r.batches))
	for i := range r.batches {
		if b := &r.batches[(first+i)%len(r.batches)]; b.mu.TryLock() {
			return b
		}
	}
	r.batches[first].mu.Lock()
	return &r.batches[first]
}

// flush makes all observed requests visible to readers.
func (r *Recorder) flush() {
	for i := range r.batches {
		b := &r.batches[i]
		b.mu.Lock()
		r.flushBatchLocked(b)
		b.mu.Unlock()
	}
}

func (r *Recorder) flushBatchLocked(b *batch) {
	if len(b.requests) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range b.requests {
		s := &b.requests[i]
		if s.EntryNode == "" { // otherwise that gateway counts it
			r.countLocked(s)
		}
		if isRecordedByWorker(s) {
			continue
		}
		r.rememberLocked(s)
		for _, f := range r.followers {
			f.offer(s)
		}
	}
	clear(b.requests)
	b.requests = b.requests[:0]
}

func (r *Recorder) countLocked(s *request) {
	minute := minuteOf(finishTime(s))
	open := r.openMinutes[minute]
	if open == nil {
		open = table{}
		r.openMinutes[minute] = open
	}
	open.at(key{function: s.Function, region: string(s.Region), revision: string(s.Revision)}).observe(s)
	r.totals.observe(s)
	r.countRouteLocked(s)
}

// isRecordedByWorker reports whether a node inside the request's jurisdiction has a summary that says more than this one.
func isRecordedByWorker(s *request) bool {
	failedOnTheWay := s.Failure != nil && !s.Failure.Exception
	return s.Withheld && s.Node != "" && !s.CacheHit && !failedOnTheWay
}

// closeMinutes moves the open minutes other than current into the history, and returns them.
func (r *Recorder) closeMinutes(current int64) (closed []block) {
	r.flush()
	r.history.mu.Lock() // a query must find each minute in exactly one place
	defer r.history.mu.Unlock()
	tables := map[int64]table{}
	r.mu.Lock()
	for minute, t := range r.openMinutes {
		if minute != current {
			tables[minute] = t
			delete(r.openMinutes, minute)
		}
	}
	r.mu.Unlock()
	for minute, t := range tables {
		closed = append(closed, block{minute, encodeMinute(t)})
	}
	r.history.addLocked(closed...)
	return closed
}

// finishTime decides the minute in which a request is counted. With the start time, past minutes would keep changing.
func finishTime(s *request) time.Time { return s.Started.Add(s.Duration) }

// minuteOf returns the number of minutes since the Unix epoch.
func minuteOf(t time.Time) int64 { return t.Unix() / 60 }

func minuteTime(minute int64) time.Time { return time.Unix(minute*60, 0).UTC() }
