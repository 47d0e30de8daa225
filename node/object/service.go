// Package object runs Durable Objects at the leaders of their cells, and carries the calls to them from any node.
//
// A call is a channel of frames (runtime/host/mailbox). A function's router finds the cell for it (lookup.go), and all
// channels from one node to a cell share a link. At the cell's leader, a session receives them and passes them to the objects
// of the present term. An object that the cell does not own redirects its calls (ownership.go). Between nodes,
// a link is a full-duplex request that package group routes, and frame.go has its format. A second request carries the data of
// large frames (bulk.go), so frames stay in order only within a channel, and among one caller's calls to one object.
//
// An object that is awake or has sockets has one goroutine, and a term with such objects has one that watches it. Each end
// of a link between nodes has three, until the link has been idle for a minute. Nothing else runs.
//
// Objects belong to one Raft term. When it ends, the leader tells each link which calls no instance has seen, and only
// those are sent again.
//
// A WebSocket is a channel too. The node that ran the Worker terminates the protocol and joins the connection to the
// channel (mailbox/join.go), so the Worker's instance ends.
//
// The mailbox keeps sockets, tags and attachments, so hibernation only drops the instance. An awake object is charged for
// its private pages, and the least recently used idle one sleeps first when memory is short.
package object

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
)

// Config holds the dependencies of a Service. They are required unless stated otherwise.
type Config struct {
	Self   perigee.NodeClaims
	View   func() *perigee.View
	Watch  func(context.Context) <-chan struct{} // signals changes of the View
	Groups *group.Service
	Store  *objectdb.Service

	// Only FollowUsers needs these.
	Crowded func(perigee.RevisionID) bool        // see runtime.Runtime.ObjectsCrowded
	Publish func(map[string]perigee.ObjectFlags) // sets Row.Objects

	Memory  int64                          // bytes for the messages that wait in mailboxes and output gates; default 128 MiB
	Observe func(edgeproxy.RequestSummary) // receives each event of an object; optional
	Spans   edgeproxy.Spans                // receives a span for each sampled call; optional
	Metrics *Metrics                       // optional
	Logger  *slog.Logger                   // default slog.Default()
}

// Runner runs the code of objects.
type Runner interface {
	// ObjectRevision returns the revision and the class with which this node runs the objects of a namespace.
	ObjectRevision(function, namespace string) (_ *perigee.Revision, class string, _ error)
	// RunObject is like runtime.Runtime.RunObject. It loads the revision, and completes the lease.
	RunObject(ctx context.Context, rev *perigee.Revision, o *mailbox.Object) error
}

// Service is one node's part in running and calling objects. Its methods are safe for concurrent use, except for SetRunner.
type Service struct {
	cfg      Config
	id       string // identifies this process to the sessions of its links
	runner   Runner
	locality *locality.Service
	kind     *group.Kind
	messages messageBudget
	failures failureLog
	ctx      context.Context // ends the links
	cancel   context.CancelFunc

	socketsClosed atomic.Bool  // see CloseSockets
	stepsStopped  atomic.Bool  // see FinishSteps
	stepAlarms    atomic.Int64 // the running alarms of Workflows

	mu      sync.Mutex         // guards the fields below
	routers map[string]*router // by function
	terms   map[group.Key]*term
	closed  bool

	budgetsMu sync.Mutex                // guards budgets; no other mutex is acquired under it
	budgets   map[string]*messageBudget // by function
}

// New returns a Service, and registers it with the groups and the store.
func New(c Config) *Service {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}
	if c.Observe == nil {
		c.Observe = func(edgeproxy.RequestSummary) {}
	}
	s := &Service{
		cfg:     c,
		id:      rand.Text(),
		routers: map[string]*router{},
		terms:   map[group.Key]*term{},
		budgets: map[string]*messageBudget{},
	}
	s.locality = follower{s}.newLocality()
	s.messages.limit = max(c.Memory, 128<<20)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.kind = &group.Kind{
		PeerPath:    "/objectlink",
		ProcessPath: "/objectlink",
		FromPeer:    s.receiveLink,
		FromProcess: s.receiveLink,
		Serve:       s.serveLink,
		Expire:      s.endStaleTerms,
		InCells:     true,
		Upkeep:      follower{s}.noticePin,
	}
	c.Groups.Register(s.kind)
	c.Store.HandleInUse(s.isInUse)
	c.Store.HandleAnyInUse(s.isAnyInUse)
	c.Store.HandleAlarms(s.runAlarm)
	c.Store.ObserveDroppedAlarms(s.recordDroppedAlarm)
	return s
}

// SetRunner must be called before the node serves anything.
func (s *Service) SetRunner(r Runner) { s.runner = r }

// Active describes an object that is awake or has sockets.
type Active struct {
	Cell           uint16
	Namespace      string
	ID             [32]byte
	Name           string
	Awake          bool
	Sockets, Calls int
	MemoryBytes    int64
}

// Active returns the objects of a function that are awake or have sockets, in the cells that this node leads.
func (s *Service) Active(function string) (list []Active) {
	for _, t := range s.termsOf(function) {
		t.mu.Lock()
		objects := slices.Collect(maps.Values(t.objects))
		t.mu.Unlock()
		for _, o := range objects {
			list = append(list, o.describe())
		}
	}
	return list
}

// Reset ends the instance of an object on this node once it has finished its calls, and closes its sockets with the code 1012.
func (s *Service) Reset(function, namespace string, id [32]byte) {
	for _, t := range s.termsOf(function) {
		if o := t.find(objectdb.Ref{Function: function, Namespace: namespace, ID: id}); o != nil {
			o.requestRestart()
		}
	}
}

func (s *Service) termsOf(function string) (terms []*term) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, t := range s.terms {
		if key.Function == function {
			terms = append(terms, t)
		}
	}
	return terms
}

// CloseSockets closes the sockets to objects that pass through this node with the code 1012, now and in future. Calls go on.
func (s *Service) CloseSockets() {
	s.socketsClosed.Store(true)
	s.mu.Lock()
	routers := slices.Collect(maps.Values(s.routers))
	s.mu.Unlock()
	for _, r := range routers {
		r.closeSockets()
	}
}

// Close lets the objects on this node finish their calls, waits for their writes, and ends all links.
func (s *Service) Close() {
	s.mu.Lock()
	s.closed = true
	terms := slices.Collect(maps.Values(s.terms))
	s.mu.Unlock()
	for _, t := range terms {
		t.drain()
	}
	for _, t := range terms {
		<-t.finished
	}
	s.cancel()
}

// messageBudget implements websocket.Budget.
type messageBudget struct {
	limit int64
	used  atomic.Int64
	node  *messageBudget // nil unless this is a function's share
}

// budgetOf returns a function's share of the memory for messages. It leaves a quarter to the other functions.
func (s *Service) budgetOf(function string) *messageBudget {
	s.budgetsMu.Lock()
	defer s.budgetsMu.Unlock()
	if s.budgets[function] == nil {
		s.budgets[function] = &messageBudget{limit: s.messages.limit / 4 * 3, node: &s.messages}
	}
	return s.budgets[function]
}

func (b *messageBudget) Reserve(bytes int64) bool {
	if b.used.Add(bytes) > b.limit || (b.node != nil && !b.node.Reserve(bytes)) {
		b.used.Add(-bytes)
		return false
	}
	return true
}

func (b *messageBudget) Release(bytes int64) {
	b.used.Add(-bytes)
	if b.node != nil {
		b.node.Release(bytes)
	}
}
