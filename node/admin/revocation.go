package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// A revoked node keeps a valid certificate, and may not know or admit that it was revoked. Only other nodes can tell a client.

const (
	witnessDialTimeout  = time.Second     // the longest wait for nodes that are down
	witnessReplyTimeout = 3 * time.Second // for a node that has accepted the connection
	maxWitnesses        = 16

	// surveyLifetime is how long a proxy, or a deploy with a long build, writes before it asks again.
	surveyLifetime = 30 * time.Second
)

// RevocationVerifier checks signed records against a cluster's genesis record, and returns the nodes that they revoke. That takes
// the rules of package gossip, which other clients should not have to compile.
type RevocationVerifier func(genesis []byte, records [][]byte) (map[perigee.NodeID]bool, error)

// AvoidRevoked asks the nodes at addrs which nodes are revoked. It returns p or a connection to one of those nodes, which
// close ends, and the addresses of revoked nodes. p must come from Dial. What the node ignored says has no effect.
//
// The result and its Via connections refuse to write to a node that is revoked later. It is internal to Perigee.
func (p *UserClient) AvoidRevoked(ctx context.Context, addrs []string, ignored perigee.NodeID, verify RevocationVerifier) (trusted *UserClient, close func(), revokedAddrs []string, err error) {
	if !slices.ContainsFunc(addrs, func(addr string) bool { return addr != p.Addr }) || p.Node == ignored {
		return p, func() {}, nil, nil
	}

	w := &revocationWatch{first: *p, addrs: addrs, ignored: ignored, verify: verify, revoked: map[perigee.NodeID]bool{}}
	witnesses := w.survey(ctx)
	chosen, err := chooseWitness(witnesses, w.revoked)
	for _, other := range witnesses {
		if w.revoked[other.node] {
			revokedAddrs = append(revokedAddrs, other.client.Addr)
		}
		if other != chosen {
			other.hangUp()
		}
	}
	if err != nil {
		return nil, nil, nil, err
	}

	trusted = chosen.client
	trusted.watchWith(w)
	return trusted, chosen.hangUp, revokedAddrs, nil
}

// witness is a node with its list of revoked nodes.
type witness struct {
	node    perigee.NodeID
	accuses map[perigee.NodeID]bool
	proves  bool // operators have signed all its accusations

	client *UserClient
	hangUp func()
}

// findRevoked returns the nodes that are certainly revoked. A signed revocation needs only one witness. A node of 0.10 cannot
// show one, and a revoked node can pose as such a node, so other accusations need a majority of the remaining nodes.
func findRevoked(witnesses []*witness) map[perigee.NodeID]bool {
	byNode := map[perigee.NodeID]*witness{} // a node with two addresses has one vote
	for _, w := range slices.Backward(witnesses) {
		byNode[w.node] = w
	}

	revoked := map[perigee.NodeID]bool{}
	for _, w := range witnesses {
		for id := range w.accuses {
			// Both sides have signatures if an operator key was stolen with the node.
			accused := byNode[id]
			isContested := accused != nil && accused != w && accused.proves && accused.accuses[w.node]
			if w.proves && !isContested {
				revoked[id] = true
			}
		}
	}

	maps.DeleteFunc(byNode, func(id perigee.NodeID, _ *witness) bool { return revoked[id] })
	votes := map[perigee.NodeID]int{}
	for _, w := range byNode {
		for id := range w.accuses {
			if votes[id]++; 2*votes[id] > len(byNode) {
				revoked[id] = true
			}
		}
	}
	return revoked
}

// chooseWitness returns the first node that is not revoked. It prefers one that knows all revocations, because any other
// would name a revoked node as a recipient of secrets.
func chooseWitness(witnesses []*witness, revoked map[perigee.NodeID]bool) (*witness, error) {
	rest := slices.DeleteFunc(slices.Clone(witnesses), func(w *witness) bool { return revoked[w.node] })
	if len(rest) == 0 {
		return nil, fmt.Errorf("node %s was revoked, and no other node is reachable", witnesses[0].node)
	}

	chosen := rest[max(0, slices.IndexFunc(rest, func(w *witness) bool { return w.knows(revoked) }))]
	for _, w := range rest {
		if w.accuses[chosen.node] {
			return nil, fmt.Errorf("node %s says that %s was revoked, but too few nodes are reachable to confirm that", w.node, chosen.node)
		}
	}
	return chosen, nil
}

func (w *witness) knows(revoked map[perigee.NodeID]bool) bool {
	for id := range revoked {
		if !w.accuses[id] {
			return false
		}
	}
	return true
}

// revocationWatch remembers the revoked nodes for all connections of a command.
type revocationWatch struct {
	first   UserClient // the command's first connection, without a watch
	addrs   []string
	ignored perigee.NodeID
	verify  RevocationVerifier

	mu       sync.Mutex // guards the fields below, once a connection uses the watch
	surveyed time.Time
	revoked  map[perigee.NodeID]bool
}

// survey adds to the revoked nodes, and returns the nodes that have answered. The first connection always comes first.
func (w *revocationWatch) survey(ctx context.Context) []*witness {
	first := w.first
	others := slices.DeleteFunc(slices.Clone(w.addrs), func(addr string) bool { return addr == first.Addr })
	witnesses := make([]*witness, 1+min(len(others), maxWitnesses))

	var asking sync.WaitGroup
	asking.Go(func() { witnesses[0], _ = first.testify(ctx, w.verify, func() {}) }) // the command's own request reports a failure
	for i, addr := range others[:len(witnesses)-1] {
		asking.Go(func() { witnesses[1+i] = w.ask(ctx, addr) })
	}
	asking.Wait()

	witnesses = slices.DeleteFunc(witnesses, func(w *witness) bool { return w == nil })
	maps.Copy(w.revoked, findRevoked(witnesses))
	w.surveyed = time.Now()
	return witnesses
}

// ask returns nil unless the node at addr answers.
func (w *revocationWatch) ask(ctx context.Context, addr string) *witness {
	dialCtx, cancel := context.WithTimeout(ctx, witnessDialTimeout)
	defer cancel()
	p, hangUp, err := Dial(dialCtx, []string{addr}, w.first.Key, w.first.genesisRecord)
	if err != nil {
		return nil
	}

	answer, err := p.testify(ctx, w.verify, hangUp)
	if err != nil || p.Node == w.ignored {
		hangUp()
		return nil
	}
	return answer
}

// testify asks the connected node for the revoked nodes. On an error, the result accuses none.
func (p *UserClient) testify(ctx context.Context, verify RevocationVerifier, hangUp func()) (*witness, error) {
	ctx, cancel := context.WithTimeout(ctx, witnessReplyTimeout)
	defer cancel()

	w := &witness{node: p.Node, client: p, hangUp: hangUp}
	var err error
	w.accuses, err = p.provenRevocations(ctx, verify)
	w.proves = err == nil
	if !w.proves {
		w.accuses, err = p.formerMembers(ctx)
	}
	return w, err
}

func (p *UserClient) provenRevocations(ctx context.Context, verify RevocationVerifier) (map[perigee.NodeID]bool, error) {
	records, err := p.get[[][]byte](ctx, "/v1/revocations")
	if err != nil || len(records) == 0 {
		return nil, err
	}
	return verify(p.genesisRecord, records)
}

// formerMembers returns the nodes that the connected one has known, and no longer lists. Each node has redeemed a token, except
// for the founder, which is the signer of one.
func (c *Client) formerMembers(ctx context.Context) (map[perigee.NodeID]bool, error) {
	tokens, errTokens := c.Tokens(ctx) // first, so that a node that joins meanwhile is listed
	nodes, errNodes := c.Nodes(ctx)
	if err := errors.Join(errTokens, errNodes); err != nil {
		return nil, err
	}

	former := map[perigee.NodeID]bool{}
	for _, t := range tokens {
		if t.Kind == record.TokenNode && t.Redeemed != "" {
			former[perigee.NodeID(t.Redeemed)], former[t.Signer] = true, true
		}
	}
	for _, n := range nodes {
		delete(former, n.ID)
	}
	return former, nil
}

// check returns an error if a node is revoked.
func (w *revocationWatch) check(ctx context.Context, id perigee.NodeID) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if time.Since(w.surveyed) > surveyLifetime {
		for _, answer := range w.survey(context.WithoutCancel(ctx)) { // other requests rely on the result
			answer.hangUp()
		}
	}
	if w.revoked[id] {
		return fmt.Errorf("node %s was revoked: run the command again", id)
	}
	return nil
}

func (p *UserClient) watchWith(w *revocationWatch) {
	p.watch = w
	p.Client = NewClient(watchedTransport{next: p.rt, watch: w, node: p.Node}, p.name)
}

// watchedTransport sends only reads to a revoked node.
type watchedTransport struct {
	next  http.RoundTripper
	watch *revocationWatch
	node  perigee.NodeID
}

// RoundTrip implements http.RoundTripper.
func (t watchedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return t.next.RoundTrip(r)
	}

	if err := t.watch.check(r.Context(), t.node); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	return t.next.RoundTrip(r)
}
