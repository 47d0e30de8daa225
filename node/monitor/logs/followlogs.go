package logs

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/node/peercall"
)

// logStream is the log stream for one client. It sends the buffered lines of all nodes in time order, then new lines as
// they arrive.
type logStream struct {
	emit func([]admin.LogEvent) error
	stop context.CancelFunc

	mu                  sync.Mutex // guards the fields below and calls to emit
	backlog             *logMerger // nil once it has been sent
	awaitingBacklog     map[perigee.NodeID]bool
	lastLineTime        map[perigee.NodeID]time.Time // time of each node's last line, for resuming
	reportedUnavailable map[perigee.NodeID]bool      // nodes already reported as unavailable
}

// followLogs streams a function's logs from one or all nodes until ctx is canceled or the client disconnects. It
// reports nodes that stop responding and reconnects to them.
func (l *Logs) followLogs(ctx context.Context, q Query, only perigee.NodeID, emit func([]admin.LogEvent) error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f := &logStream{
		emit:                emit,
		stop:                cancel,
		backlog:             &logMerger{limit: q.last},
		awaitingBacklog:     map[perigee.NodeID]bool{},
		lastLineTime:        map[perigee.NodeID]time.Time{},
		reportedUnavailable: map[perigee.NodeID]bool{},
	}

	nodes := l.gossip.View().Observed.ByID()
	for _, p := range nodes { // before any stream starts, or the first node to finish would end the backlog
		if only == "" || p.ID == only {
			f.awaitingBacklog[p.ID] = true
		}
	}

	ended := make(chan perigee.NodeID)
	followed := map[perigee.NodeID]bool{} // nodes with an active stream
	var all sync.WaitGroup
	defer func() {
		cancel()

		// Every stream reports its end, so the channel must be drained until all of them have returned.
		go func() {
			all.Wait()
			close(ended)
		}()
		for range ended {
		}
	}()

	connectNodes := func(nodes []*perigee.Peer) {
		for _, p := range nodes {
			err := peercall.Askable(p)
			switch {
			case only != "" && p.ID != only, followed[p.ID]:
			case err != nil:
				f.streamClosed(p.ID, err)
			default:
				followed[p.ID] = true
				own := f.resumeQuery(p.ID, q)
				all.Go(func() {
					if err := l.readLogs(ctx, p, own, f.forward); ctx.Err() == nil {
						f.streamClosed(p.ID, err)
					}
					ended <- p.ID
				})
			}
		}
	}
	connectNodes(nodes)

	backlogTimer := time.NewTimer(traffic.SearchTimeout) // limits the wait for the slowest node's backlog
	defer backlogTimer.Stop()
	tick := time.NewTicker(reconnectInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case id := <-ended:
			delete(followed, id)
		case <-backlogTimer.C:
			f.flushBacklog()
		case <-tick.C:
			connectNodes(l.gossip.View().Observed.ByID())
			f.heartbeat()
		}
	}
}

// resumeQuery returns the query for a node, resuming after its last line.
func (f *logStream) resumeQuery(id perigee.NodeID, q Query) Query {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last, ok := f.lastLineTime[id]; ok {
		q.search.Since = last.Add(1)
	} else if f.backlog != nil {
		f.awaitingBacklog[id] = true
	}
	return q
}

// forward forwards a node's events to the client.
func (f *logStream) forward(events []admin.LogEvent) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range events {
		delete(f.reportedUnavailable, e.Node)
		if e.Line != nil && e.Line.Time.After(f.lastLineTime[e.Node]) {
			f.lastLineTime[e.Node] = e.Line.Time
		}
		if e.CaughtUp {
			delete(f.awaitingBacklog, e.Node)
		}
	}
	if f.backlog == nil {
		return f.sendLocked(slices.DeleteFunc(events, func(e admin.LogEvent) bool { return e.CaughtUp }))
	}
	f.backlog.add(events)
	if len(f.awaitingBacklog) == 0 {
		return f.flushBacklogLocked()
	}
	return nil
}

// streamClosed is called when a node's stream closes or fails. Each outage is reported only once.
func (f *logStream) streamClosed(id perigee.NodeID, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.awaitingBacklog, id)
	if len(f.awaitingBacklog) == 0 {
		_ = f.flushBacklogLocked()
	}
	if err != nil && !f.reportedUnavailable[id] {
		f.reportedUnavailable[id] = true
		_ = f.sendLocked([]admin.LogEvent{{Node: id, Error: err.Error()}})
	}
}

// flushBacklog sends the backlog without waiting for the remaining nodes.
func (f *logStream) flushBacklog() {
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = f.flushBacklogLocked()
}

func (f *logStream) flushBacklogLocked() error {
	if f.backlog == nil {
		return nil
	}
	events := append(f.backlog.sorted(), admin.LogEvent{CaughtUp: true})
	f.backlog = nil
	return f.sendLocked(events)
}

// heartbeat sends an empty line, so that both sides can detect a lost connection.
func (f *logStream) heartbeat() {
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = f.sendLocked(nil)
}

// sendLocked sends events to the client. A write error stops the feed.
func (f *logStream) sendLocked(events []admin.LogEvent) error {
	err := f.emit(events)
	if err != nil {
		f.stop()
	}
	return err
}
