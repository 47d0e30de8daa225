package replica

import (
	"sync"
	"sync/atomic"
)

// maxEntryStreams bounds the streams to one peer, each of which has buffers and goroutines on both nodes. Further groups
// that write at the same time share one more stream.
const maxEntryStreams = 1024

// entryStreams gives each group that is writing its own outbox to a peer. A stream delivers in order, so on a shared one
// a large entry or a lost packet would delay the writes of every function.
//
// The last message of an outbox may arrive after the first of its successor. Raft tolerates that.
type entryStreams struct {
	queuedBytes atomic.Int64 // in all outboxes

	mu      sync.Mutex // guards byGroup
	byGroup map[string]*outbox
}

// outboxFor returns the outbox for a group's entries.
func (s *entryStreams) outboxFor(p *peer, group string) *outbox {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.byGroup[group] == nil && len(s.byGroup) >= maxEntryStreams {
		group = ""
	}
	if s.byGroup[group] == nil {
		s.byGroup[group] = &outbox{peer: p, group: group, backlog: &s.queuedBytes}
	}
	return s.byGroup[group]
}

// forget makes the group's next entry start a new outbox. The old one still sends anything that is added to it.
func (s *entryStreams) forget(o *outbox) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.byGroup[o.group] == o {
		delete(s.byGroup, o.group)
	}
}
