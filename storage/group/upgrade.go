package group

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/storage/replica"
)

// During an upgrade two processes serve requests, but only one owns the state directory. The previous process gives it up before
// its successor starts, and forwards its calls to that one over a Unix socket.

const (
	// headerPeer carries the claims of the node whose request the previous process relays.
	headerPeer = "Perigee-Peer"
	// leadershipTransferTimeout bounds the transfer of leaderships before an upgrade. Running calls and transactions can take
	// four seconds of it.
	leadershipTransferTimeout = 5 * time.Second
	// relayDelay is how long other nodes' calls wait for an upgrade to end before this process relays them. They wait for as
	// long as they can, because a relayed transaction or link is cut when this process exits. It counts from the start of
	// Release.
	relayDelay = failoverWait - 2*time.Second
)

// Release hands the state directory to the next process of an upgrade. Groups with several voters get another primary
// first. The others pause until the next process has opened them. Afterwards, the Service forwards its requests.
func (s *Service) Release() {
	began := time.Now()
	if st := s.storage.Load(); st != nil {
		s.handingToNextProcess.Store(true)
		s.resignAll(st.Replicas)
	}
	s.releasedAt.Store(&began)
	s.dirReleased.Store(true)
	s.Close()
}

// resignAll gives up the leases and leaderships of this node's replicas.
func (s *Service) resignAll(replicas *replica.Host) {
	ctx, cancel := context.WithTimeout(context.Background(), leadershipTransferTimeout)
	defer cancel()

	var all sync.WaitGroup
	all.Go(func() { replicas.EndLeases(ctx) })

	resigning := map[*replica.Group]bool{}
	resign := func(groups []*replica.Group) {
		for _, g := range groups {
			if resigning[g] {
				continue
			}
			resigning[g] = true
			all.Go(func() {
				g.Resign(ctx)
				s.noteSuccessor(ctx, g)
				s.awaitSuccessor(ctx, g)
			})
		}
	}

	// Soon after a start, opening the idle replicas could use up the timeout, so those in use go first.
	resign(replicas.Running())
	resign(replicas.Groups())
	all.Wait()
}

// noteSuccessor remembers where to send calls if the View is frozen while it still names this node. The next process cannot
// tell, because the other replicas do not connect to it until it serves.
func (s *Service) noteSuccessor(ctx context.Context, g *replica.Group) {
	if h := KeyOf(g).LatestPrimary(s.cfg.View()); h == nil || h.Node != s.cfg.Self.ID || g.Status().Voters() < 2 {
		return
	}
	for g.Status().Leader == "" && backoff.Sleep(ctx, leaderPollInterval) {
	}
	status := g.Status()
	successor := status.Leader
	for _, m := range status.Members {
		if (successor == "" || successor == s.cfg.Self.ID) && m.Voter {
			successor = m.Node // any other voter redirects to the winner of the election
		}
	}
	s.successors.Store(KeyOf(g), successor)
}

// awaitSuccessor waits until the View names the new primary of a function with a single instance. The View is about to be
// frozen, and this process's gateway needs it to route requests until the next process takes over.
func (s *Service) awaitSuccessor(ctx context.Context, g *replica.Group) {
	fn := s.cfg.View().Desired.Functions[KeyOf(g).Function]
	status := g.Status()
	runsSingleInstance := fn != nil && KeyOf(g).Cell == 0 && fn.Live.Manifest.Isolation == "single"
	if !runsSingleInstance || status.IsLeader || status.Voters() < 2 {
		return
	}

	s.resigned.Store(KeyOf(g), true)
	isSelf := func(h *perigee.Primary) bool { return h != nil && h.Node == s.cfg.Self.ID }
	for isSelf(KeyOf(g).LatestPrimary(s.cfg.View())) && backoff.Sleep(ctx, leaderPollInterval) {
	}
}

// DefersCalls reports whether other nodes should repeat their calls later, because Release has just finished.
func (s *Service) DefersCalls() bool {
	at := s.releasedAt.Load()
	return at != nil && time.Since(*at) < relayDelay
}

func (s *Service) listenForOtherProcess() *http.Server {
	if s.cfg.Socket == "" {
		return nil
	}
	_ = os.Remove(s.cfg.Socket) // left by a killed process
	l, err := osnet.ListenUnix(s.cfg.Socket)
	if err == nil {
		err = os.Chmod(s.cfg.Socket, 0o600)
	}
	if err != nil {
		s.log.Warn("cannot open the state socket; during an upgrade, some requests to buckets will fail", "err", err)
		return nil
	}
	peers := http.NewServeMux()
	s.handlePeers(peers, func(r *http.Request) (peer perigee.NodeClaims, ok bool) {
		err := json.Unmarshal([]byte(r.Header.Get(headerPeer)), &peer)
		return peer, err == nil
	})
	guests := http.NewServeMux()
	for _, k := range s.kinds {
		guests.HandleFunc(k.ProcessPath+"/{number}/{function}/{name}", func(w http.ResponseWriter, r *http.Request) {
			writeResponseOf(w, r, func() (*http.Response, error) { return s.receiveWithLease(r, s.cfg.Self.ID, k.FromProcess) })
		})
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex() // otherwise a response waits for an endless request body
		if r.Header.Get(headerPeer) == "" {
			guests.ServeHTTP(w, r)
			return
		}
		peers.ServeHTTP(w, r)
	})}
	go func() { _ = server.Serve(l) }() // ends with stopListening
	return server
}

func (s *Service) stopListening(server *http.Server) {
	if server != nil {
		_ = os.Remove(s.cfg.Socket)
		_ = server.Close() // the other process repeats its requests
	}
}

func (s *Service) otherProcess() http.RoundTripper {
	return &http.Transport{
		DisableKeepAlives:  true,
		DisableCompression: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return osnet.DialUnix(s.cfg.Socket)
		},
	}
}

// forwardToOtherProcess sends a call to the successor that owns the directory. A new process has the call wait for its own
// replicas instead.
func (s *Service) forwardToOtherProcess(c *Call) (*http.Response, error) {
	r := c.Request
	h := c.Key().LatestPrimary(s.cfg.View())
	if h == nil || !s.dirReleased.Load() {
		return nil, RetryLater("%s is being upgraded", s.cfg.Self.ID)
	}
	if err := c.awaitLeases(); err != nil {
		return nil, err
	}

	c.mayHaveRun = true
	resp, err := s.otherProcess().RoundTrip(forwardedRequest(r.Context(), fmt.Sprintf("%s/%d/%s/%s", c.Kind.ProcessPath, h.Number, c.Key(), c.Name), c))
	if err == nil {
		resp.Request = r
		return checkRedirect(resp)
	}

	// A write that may have arrived cannot be retried if it has no request ID.
	failure := RetryLater("%s is being upgraded, and the process that has the state did not answer: %v", s.cfg.Self.ID, err)
	mayApplyTwice := c.RepeatIfRefused && !c.Repeatable
	if mayApplyTwice && !c.ReadOnly && !isDialError(err) {
		return nil, UnavailableError(c, failure)
	}
	return nil, failure
}

// relayToSuccessor passes on a request from a node that is still connected to this process.
func (s *Service) relayToSuccessor(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	claims, err := json.Marshal(peer)
	if err != nil {
		return nil, err
	}
	out := r.Clone(r.Context())
	out.RequestURI, out.URL.Scheme, out.URL.Host, out.Host = "", "http", "perigee", "perigee"
	out.Header.Set(headerPeer, string(claims))

	resp, err := s.otherProcess().RoundTrip(out)
	if err == nil {
		return resp, nil
	}

	repeatable := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Header.Get(HeaderRequestID) != ""
	if isDialError(err) || repeatable {
		return nil, RetryLater("%s is being upgraded", s.cfg.Self.ID)
	}
	return nil, Errorf(http.StatusServiceUnavailable, "%s is being upgraded, and its new process did not answer: %v", s.cfg.Self.ID, err)
}

// isDialError reports whether a request failed before any of it was sent.
func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}
