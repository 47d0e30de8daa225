package traffic

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

// ServeRequests handles GET /v1/requests.
func (s *Service) ServeRequests(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("id") {
		s.serveLookup(w, r)
		return
	}
	filter, err := parseFilter(r.URL.Query())
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	q, d := &filter.query, s.cfg.View().Desired
	if _, known := d.Regions.Lookup(q.Region); q.Region != "" && !known {
		writeError(w, http.StatusNotFound, fmt.Errorf("no region %.80q: expected the code of one region, not a group; `perigee region ls` lists the codes", q.Region))
		return
	}
	if q.Node != "" && !slices.ContainsFunc(s.cfg.Members(), func(m gossip.Member) bool { return m.Peer.ID == q.Node }) {
		writeError(w, http.StatusNotFound, fmt.Errorf("there is no node %.80q: `perigee node ls` lists them", q.Node))
		return
	}
	if q.Function != "" && d.Functions[q.Function] == nil {
		writeError(w, http.StatusNotFound, unknownFunctionError(q.Function))
		return
	}
	if !s.checkAccess(w, r, q.Function) {
		return
	}
	if q.Function != "" {
		if rule := excludingRule(d, d.Functions[q.Function], s.cfg.Self); rule != "" {
			writeError(w, http.StatusForbidden, fmt.Errorf("node %s is outside the residency of %s (%s): run this command on a node inside it, or use a context from `perigee login`", s.cfg.Self.ID, q.Function, rule))
			return
		}
	}
	t := &clusterTail{Service: s, filter: filter, key: s.cfg.KeyOf(r), out: newEventWriter(w)}
	if t.visible, err = s.scope(r.Context(), t.key); err != nil {
		writeError(w, http.StatusForbidden, err)
		return
	}
	t.run(r.Context())
}

// clusterTail merges the streams of all nodes for one client. Only the goroutine of run uses its mutable fields.
type clusterTail struct {
	*Service
	filter  *Filter
	key     perigee.KeyID
	visible func(function string) bool
	out     *eventWriter

	nodes    map[perigee.NodeID]*nodeStream
	withheld []string // as last reported

	caughtUp bool
	backlog  []admin.TailEvent // buffered requests, until caughtUp
	held     []admin.TailEvent // all other events, until caughtUp
}

// nodeStream is the state of one node in a clusterTail.
type nodeStream struct {
	connected bool
	caughtUp  bool // the node has sent its buffered requests, or has failed
	failed    bool // the node has been reported as unavailable
}

// nodeEvents is a message from the goroutine that reads a node's stream.
type nodeEvents struct {
	node   perigee.NodeID
	events []admin.TailEvent
	ended  bool
	err    error
}

func (t *clusterTail) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	t.nodes = map[perigee.NodeID]*nodeStream{}
	incoming := make(chan nodeEvents, 256)
	t.reportWithheld()
	t.connect(ctx, &readers, incoming)
	deadline := time.NewTimer(SearchTimeout)
	defer deadline.Stop()
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	for {
		if !t.caughtUp && !t.awaitsNodes() {
			t.sendBacklog()
		}
		if len(incoming) == 0 || t.out.err != nil {
			if t.out.flush() != nil || (t.caughtUp && !t.filter.query.Follow) {
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case m := <-incoming:
			t.receive(m)
		case <-deadline.C:
			for id, n := range t.nodes {
				if !n.caughtUp {
					t.reportFailure(id, fmt.Errorf("no response within %v", SearchTimeout))
				}
			}
		case <-tick.C:
			t.out.heartbeat()
			if t.caughtUp && t.filter.query.Follow {
				t.reportWithheld()
				t.connect(ctx, &readers, incoming)
			}
		}
	}
}

// connect opens a stream to each node that has none.
func (t *clusterTail) connect(ctx context.Context, readers *sync.WaitGroup, incoming chan<- nodeEvents) {
	filter := *t.filter
	if t.caughtUp {
		filter.query.Last = 0 // do not repeat requests after reconnecting
	}
	for _, m := range t.cfg.Members() {
		p := m.Peer
		if filter.query.Node != "" && filter.query.Node != p.ID {
			continue
		}
		if t.nodes[p.ID] == nil {
			t.nodes[p.ID] = &nodeStream{}
		}
		if t.nodes[p.ID].connected {
			continue
		}
		if err := peercall.Askable(p); err != nil {
			t.reportFailure(p.ID, err)
			continue
		}
		t.nodes[p.ID].connected = true
		send := func(m nodeEvents) error {
			select {
			case incoming <- m:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		readers.Go(func() {
			err := t.readNode(ctx, p, &filter, t.key, func(events []admin.TailEvent) error { return send(nodeEvents{node: p.ID, events: events}) })
			_ = send(nodeEvents{node: p.ID, ended: true, err: err}) // fails only if the client has left
		})
	}
}

func (t *clusterTail) receive(m nodeEvents) {
	n := t.nodes[m.node]
	if m.ended {
		n.connected = false
		if m.err != nil {
			t.reportFailure(m.node, m.err)
		}
		return
	}
	for _, e := range m.events {
		switch {
		case e.CaughtUp && n.failed:
			n.failed = false
			t.send(admin.TailEvent{Node: m.node, Resumed: true})
		case e.CaughtUp:
			n.caughtUp = true
		case e.Request != nil && !t.visible(e.Request.Function):
		case !n.caughtUp && !t.caughtUp && e.Request != nil:
			t.backlog = append(t.backlog, e)
		default:
			t.send(e)
		}
	}
}

// reportFailure reports each outage of a node once.
func (t *clusterTail) reportFailure(id perigee.NodeID, err error) {
	n := t.nodes[id]
	n.caughtUp = true
	if !n.failed {
		n.failed = true
		t.send(admin.TailEvent{Node: id, Error: printable(err.Error())})
	}
}

// reportWithheld tells the client which of the selected functions have a residency that excludes this node.
func (t *clusterTail) reportWithheld() {
	var names []string
	d := t.cfg.View().Desired
	for name, fn := range d.Functions {
		if only := t.filter.query.Function; (only == "" || only == name) && excludingRule(d, fn, t.cfg.Self) != "" && t.visible(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	if len(names) > 0 && !slices.Equal(names, t.withheld) {
		t.out.write(admin.TailEvent{Node: t.cfg.Self.ID, Withheld: names})
	}
	t.withheld = names
}

func (t *clusterTail) awaitsNodes() bool {
	for _, n := range t.nodes {
		if !n.caughtUp {
			return true
		}
	}
	return false
}

// sendBacklog sends the most recent of the buffered requests of all nodes, and then the events that were held back.
func (t *clusterTail) sendBacklog() {
	if q := &t.filter.query; q.Slowest > 0 {
		t.backlog = Slowest(t.backlog, q)
	}
	slices.SortStableFunc(t.backlog, func(a, b admin.TailEvent) int { return a.Request.Time.Compare(b.Request.Time) })
	t.out.write(t.backlog[max(len(t.backlog)-t.filter.query.Last, 0):]...)
	t.out.write(admin.TailEvent{CaughtUp: true})
	t.out.write(t.held...)
	t.caughtUp, t.backlog, t.held = true, nil, nil
}

func (t *clusterTail) send(e admin.TailEvent) {
	if t.caughtUp || e.Error != "" || e.Kept != nil {
		t.out.write(e)
	} else {
		t.held = append(t.held, e)
	}
}
