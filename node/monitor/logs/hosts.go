package logs

import (
	"cmp"
	"sync"

	"github.com/perigee-edge/perigee/edgeproxy"
)

// requestHosts knows the hosts and jurisdictions of the requests that run on this node, because guests tag their lines only
// with an ID. It also remembers the latest finished requests, for their background work.
type requestHosts [16]hostShard

const finishedPerShard = 512

type hostShard struct {
	mu       sync.Mutex
	hosts    map[string]requestTags // by request ID
	finished [finishedPerShard]string
	next     int // index of the oldest ID in finished
}

type requestTags struct{ host, within string }

func (h *requestHosts) shard(id string) *hostShard { return &h[int(id[len(id)-1])%len(h)] }

// Begin attributes the lines of a request to the value of its Host header, and keeps them within a group of regions
// unless that is "". The caller must call End.
func (l *Lines) Begin(id, host, within string) {
	if id == "" {
		return
	}

	s := l.hosts.shard(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts == nil {
		s.hosts = map[string]requestTags{}
	}
	known := s.hosts[id] // a replay may bring the request back, with a jurisdiction
	s.hosts[id] = requestTags{cmp.Or(known.host, host), cmp.Or(within, known.within)}
}

// End says that the response to a request is complete.
func (l *Lines) End(id string) {
	if id == "" {
		return
	}

	s := l.hosts.shard(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.hosts, s.finished[s.next])
	s.finished[s.next] = id
	s.next = (s.next + 1) % finishedPerShard
}

// of returns a request's host in the form in which gateways record it, and its jurisdiction. Either may be "".
func (h *requestHosts) of(id string) (host, within string) {
	if id == "" {
		return "", ""
	}

	s := h.shard(id)
	s.mu.Lock()
	tags := s.hosts[id]
	s.mu.Unlock()
	return edgeproxy.CanonicalHost(tags.host), tags.within
}
