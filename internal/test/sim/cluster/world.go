package cluster

import (
	"container/heap"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"hash/fnv"
	"math/big"
	"math/rand/v2"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/devcluster/wan"
)

// Regions lists the regions in the latency table of node/devcluster/wan.
var Regions = []perigee.Region{"dal", "tor", "wdc", "fra", "lon", "mad", "osa", "syd", "tok", "sao"}

// Config describes a simulated cluster.
type Config struct {
	Seed    uint64
	Nodes   int
	Regions []perigee.Region // assigned round-robin; nil = Regions
	Loss    float64          // packet loss rate, from 0 to 1
	Skew    time.Duration    // maximum clock skew
	History int              // revisions retained per function; 0 = the production default
}

// World is a simulated cluster. It is not safe for concurrent use.
type World struct {
	conf             Config
	now              time.Time
	rng              *rand.Rand
	queue            eventQueue
	seq              uint64
	traceHash        uint64 // hash of all events so far
	rtt              func(from, to perigee.Region) time.Duration
	isLinkCut        func(from, to *Node) bool // reports whether a link is cut; nil = no partitions
	nodes            []*Node
	byID             map[perigee.NodeID]*Node
	lastCallID       uint64
	pendingCalls     map[uint64]pendingCall
	outcomeCallbacks map[uint64]func(gossip.Outcome)
	onStored         func(*Node) // called after a node's records changed
	onSent           func(from, to *Node, m gossip.Message)

	id       perigee.ClusterID
	root     *x509.Certificate
	operator ed25519.PrivateKey
	genesis  []byte
}

// pendingCall is an RPC that has not been answered yet.
type pendingCall struct {
	from        *Node
	incarnation int
	callID      uint64
	sentAt      time.Time
}

// simulationStart is the start time of every simulation.
var simulationStart = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// New creates a simulated cluster in which all nodes are running and know each other.
func New(conf Config) (*World, error) {
	if conf.Regions == nil {
		conf.Regions = Regions
	}
	w := &World{
		conf:             conf,
		now:              simulationStart,
		rng:              rand.New(rand.NewPCG(conf.Seed, 0)),
		id:               "00112233445566aa",
		byID:             map[perigee.NodeID]*Node{},
		rtt:              wan.PublishedRTTs().RTTFunc(perigee.BuiltinRegions()),
		pendingCalls:     map[uint64]pendingCall{},
		outcomeCallbacks: map[uint64]func(gossip.Outcome){},
		operator:         ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
		onStored:         func(*Node) {},
		onSent:           func(*Node, *Node, gossip.Message) {},
	}
	var err error
	if w.root, err = rootCert(w.operator); err != nil {
		return nil, fmt.Errorf("create a simulated cluster: %w", err)
	}
	_, w.genesis, err = record.Sign(w.operator, w.id, 1, record.HLCAt(simulationStart), nil, &record.Genesis{
		Cluster:  w.id,
		Domain:   "fn.example.com",
		Operator: w.operator.Public().(ed25519.PublicKey),
		Root:     w.root.Raw,
		WebRoot:  []byte{1},
	})
	if err != nil {
		return nil, fmt.Errorf("create a simulated cluster: %w", err)
	}
	for i := range conf.Nodes {
		region := conf.Regions[i%len(conf.Regions)]
		n := &Node{World: w, region: region, id: perigee.NodeID(fmt.Sprintf("%s-%d", region, i/len(conf.Regions)+1))}
		if conf.Skew > 0 {
			n.clockSkew = time.Duration(w.rng.Int64N(int64(2*conf.Skew))) - conf.Skew
		}
		w.nodes = append(w.nodes, n)
		w.byID[n.id] = n
	}
	for _, n := range w.nodes {
		if err := n.start(); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// rootCert returns a deterministic root certificate. Nothing in a simulation is signed with it.
func rootCert(key ed25519.PrivateKey) (*x509.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		NotBefore:             simulationStart,
		NotAfter:              simulationStart.AddDate(1, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// after schedules a function to run after d.
func (w *World) after(d time.Duration, f func()) {
	w.seq++
	heap.Push(&w.queue, event{w.now.Add(d), w.seq, f})
}

// Run advances simulated time by d.
func (w *World) Run(d time.Duration) {
	end := w.now.Add(d)
	for len(w.queue) > 0 && !w.queue[0].at.After(end) {
		e := heap.Pop(&w.queue).(event)
		w.now = e.at
		e.f()
	}
	w.now = end
}

// RunUntil advances simulated time until ok returns true, and reports whether that happened within limit.
func (w *World) RunUntil(limit time.Duration, ok func() bool) bool {
	for end := w.now.Add(limit); w.now.Before(end); w.Run(50 * time.Millisecond) {
		if ok() {
			return true
		}
	}
	return ok()
}

// addToTrace adds an event to the trace digest.
func (w *World) addToTrace(n *Node, what any) {
	h := fnv.New64a()
	fmt.Fprint(h, w.traceHash, w.now.UnixNano(), n.id, fmt.Sprintf("%T", what))
	w.traceHash = h.Sum64()
}

// Trace returns a hash of all events so far. Runs with the same seed have the same hash.
func (w *World) Trace() uint64 { return w.traceHash }

// event is a scheduled action. Simultaneous events run in the order in which they were scheduled.
type event struct {
	at  time.Time
	seq uint64
	f   func()
}

type eventQueue []event

func (q eventQueue) Len() int { return len(q) }
func (q eventQueue) Less(i, j int) bool {
	return q[i].at.Before(q[j].at) || (q[i].at.Equal(q[j].at) && q[i].seq < q[j].seq)
}
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }

// Push implements heap.Interface.
func (q *eventQueue) Push(x any) { *q = append(*q, x.(event)) }

// Pop implements heap.Interface.
func (q *eventQueue) Pop() any {
	old := *q
	e := old[len(old)-1]
	old[len(old)-1] = event{}
	*q = old[:len(old)-1]
	return e
}
