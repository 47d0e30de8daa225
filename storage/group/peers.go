package group

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Another node must read each part of a response within peerReadStallTimeout.
const (
	peerReadStallTimeout = time.Minute
	peerReadPartBytes    = 8_000_000
)

// PeerHandler serves a request from another node.
type PeerHandler func(r *http.Request, peer perigee.NodeClaims) (*http.Response, error)

// Handle registers the routes for other nodes.
func (s *Service) Handle(mux *http.ServeMux) {
	s.handlePeers(mux, func(r *http.Request) (perigee.NodeClaims, bool) { return s.cfg.Peer(r) })
}

// AskPeer sends a GET request to one of another node's Kind.Routes.
func (s *Service) AskPeer(ctx context.Context, node perigee.NodeID, path string) ([]byte, error) {
	return RequestFromPeer(ctx, s.cfg.Control(node), http.MethodGet, path, http.NoBody)
}

// IsCall reports whether a request from another node is a forwarded Call. The sender repeats one that gets status 421.
func (s *Service) IsCall(r *http.Request) bool {
	return slices.ContainsFunc(s.kinds, func(k *Kind) bool { return strings.HasPrefix(r.URL.Path, k.PeerPath+"/") })
}

// peerRoutes returns the handlers for other nodes' requests, by pattern.
func (s *Service) peerRoutes() map[string]PeerHandler {
	routes := map[string]PeerHandler{
		"POST /state/found/{function}":            s.FromAllowedNode(s.serveCreateState),
		"POST /state/fence/{function}/{revision}": s.serveFence,
		"POST /state/keep/{function}":             s.serveKeep,
		"POST /state/hasten/{function}":           s.serveHasten,
		"POST /state/move/{function}":             s.serveMove,
		"POST /state/prefer/{function}":           s.servePrefer,
		"POST /state/confirm/{function}":          s.serveConfirm,
		"POST /state/feed/{function}":             s.serveFeed,
		"POST /state/promote/{function}":          s.servePromote,
		"POST /state/replace/{function}":          s.serveStandbyTakeover,
		"POST /state/reinstate/{function}/{id}":   s.serveReinstate,
		"POST /state/discard/{function}/{id}":     s.serveDiscard,
		"GET /state/room":                         s.serveRoom,
		"POST /state/size/{function}":             s.serveSize,
		"GET /state/report":                       s.serveReport,
		"GET /state/erasure/{function}":           s.serveErasure,
		"GET /state/replication/{function}":       s.serveReplication,
		"POST /state/raft/{kind}/{function...}":   s.serveReplica,
	}

	maps.Copy(routes, s.cells.routes())
	for _, k := range s.kinds {
		maps.Copy(routes, k.Routes)
		routes[k.PeerPath+"/{function}/{name}"] = func(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
			if err := k.checkCaller(s.cfg.View(), KeyIn(r), r.PathValue("name"), peer); err != nil {
				return nil, err
			}
			return s.receiveWithLease(r, peer.ID, k.FromPeer)
		}
	}
	return routes
}

func (s *Service) handlePeers(mux *http.ServeMux, identify func(*http.Request) (perigee.NodeClaims, bool)) {
	for pattern, serve := range s.peerRoutes() {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			peer, ok := identify(r)
			writeResponseOf(w, r, func() (*http.Response, error) {
				if !ok {
					return nil, Errorf(http.StatusForbidden, "only cluster nodes may request function state")
				}
				if s.dirReleased.Load() { // the next process of an upgrade has the state
					return s.relayToSuccessor(r, peer)
				}
				return serve(r, peer)
			})
		})
	}
}

// checkCaller returns an error unless a node may send a call of the kind to a group.
func (k *Kind) checkCaller(v *perigee.View, key Key, name string, peer perigee.NodeClaims) error {
	if !k.isIn(key) {
		return Errorf(http.StatusBadRequest, "the cell %s holds only Durable Objects", key)
	}
	if k.Confined != nil && k.Confined(name) && key.jurisdictionRule(v, peer) != "" {
		return key.Allows(v, peer)
	}
	err := Allows(v, key.Function, peer)
	if err != nil && k.InCells && v.Desired.Functions[key.Function] == nil { // the cells of a removed function finish their moves
		if slices.ContainsFunc(Cells(v, key.Function), func(c Cell) bool { return c.Leader == peer.ID }) {
			return nil
		}
	}
	return err
}

func writeResponseOf(w http.ResponseWriter, r *http.Request, serve func() (*http.Response, error)) {
	setDeadline := http.NewResponseController(w).SetWriteDeadline
	_ = setDeadline(time.Time{}) // no deadline, because moving a large state can take arbitrarily long
	resp, err := serve()
	if err != nil {
		resp = ErrorResponse(r, err)
	}
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	var out io.Writer = w
	if resp.ContentLength < 0 {
		out = flushingWriter{w}
	}
	for err = nil; err == nil; _, err = io.CopyN(out, resp.Body, peerReadPartBytes) {
		_ = setDeadline(time.Now().Add(peerReadStallTimeout))
	}
	if err != io.EOF { // abort the response, so that the peer does not take a truncated body as complete
		panic(http.ErrAbortHandler)
	}
	_ = setDeadline(time.Now().Add(peerReadStallTimeout)) // for the end of a stream that has been quiet
}

// flushingWriter sends each part of a stream at once.
type flushingWriter struct{ w http.ResponseWriter }

func (f flushingWriter) Write(p []byte) (int, error) {
	_ = http.NewResponseController(f.w).SetWriteDeadline(time.Now().Add(peerReadStallTimeout)) // a stream may be quiet for long
	n, err := f.w.Write(p)
	if err == nil {
		err = http.NewResponseController(f.w).Flush()
	}
	return n, err
}

// FromAllowedNode refuses requests from nodes through which the function's values may not pass.
func (s *Service) FromAllowedNode(serve PeerHandler) PeerHandler {
	return func(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
		if err := KeyIn(r).Allows(s.cfg.View(), peer); err != nil {
			return nil, err
		}
		return serve(r, peer)
	}
}

func (s *Service) serveCreateState(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return Respond(r, http.StatusNoContent, http.Header{}, nil), s.Found(r.Context(), r.PathValue("function"))
}

// callReplica sends a replication request to another node. It implements replica.Config.Call.
func (s *Service) callReplica(ctx context.Context, to perigee.NodeID, kind replica.CallKind, name string, body io.Reader) ([]byte, error) {
	if err := checkReplicaCall(s.cfg.View(), kind, KeyNamed(name), s.cfg.Self.ID, to); err != nil {
		return nil, err
	}

	link := s.cfg.Control
	if kind == replica.CallSnapshot {
		link = s.cfg.Bulk
	}
	if link == nil {
		return nil, errors.New("the state service is configured without peers")
	}

	target := "/state/raft/" + string(kind) + "/" + name
	if kind == replica.CallJoin || kind == replica.CallSnapshot {
		size, err := s.checkCopyFits(ctx, kind, KeyNamed(name), to)
		if err != nil {
			return nil, err
		}
		target += "?size=" + strconv.FormatInt(size, 10)
	}
	return RequestFromPeer(reqctx.WithRetry(ctx), link(to), http.MethodPost, target, body)
}

func (s *Service) serveReplica(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	v, kind, key := s.cfg.View(), replica.CallKind(r.PathValue("kind")), KeyIn(r)
	if err := checkReplicaCall(v, kind, key, peer.ID, s.cfg.Self.ID); err != nil {
		return nil, err
	}
	if kind != replica.CallMessages && kind != replica.CallCompare {
		if _, ok := key.MayStore(v, s.cfg.Self); !ok || perigee.CheckLabel(key.Function) != nil {
			return nil, Errorf(http.StatusForbidden, "%s may not store the state of %.80q", s.cfg.Self.ID, key)
		}
		if err := s.cfg.Full(); err != nil {
			return nil, Errorf(http.StatusInsufficientStorage, "%v", err)
		}
	}
	st, err := s.Open()
	if err != nil {
		return nil, err
	}

	var body io.Reader = r.Body
	if kind == replica.CallSnapshot {
		claim, err := s.ClaimRoomFor(r)
		if err != nil {
			return nil, Errorf(http.StatusInsufficientStorage, "%v", err)
		}
		defer claim.Release()
		body = claim.Reader(body)
	}
	response, err := st.Replicas.Serve(r.Context(), peer.ID, kind, key.String(), flow.CheckedReader(body, func() error {
		if kind == replica.CallSnapshot {
			if err := s.cfg.Full(); err != nil {
				return err
			}
		}
		return checkReplicaCall(s.cfg.View(), kind, key, peer.ID, s.cfg.Self.ID)
	}))
	return Respond(r, http.StatusOK, http.Header{}, response), err
}

// checkReplicaCall is evaluated by both the sender and the receiver of replication traffic.
func checkReplicaCall(v *perigee.View, kind replica.CallKind, key Key, from, to perigee.NodeID) error {
	for _, id := range []perigee.NodeID{from, to} {
		if p := v.Observed.Nodes[id]; p != nil && p.Twin != "" { // the two machines would vote under one member ID
			return Errorf(http.StatusConflict, "%s runs on two machines: stop one of them", id)
		}
	}
	if kind == replica.CallMessages || kind == replica.CallCompare {
		return nil
	}
	if _, ok := mayStoreOn(v, key, to); !ok || v.Desired.Functions[key.Function] == nil {
		return Errorf(http.StatusForbidden, "%s may not store the state of %.80q", to, key)
	}
	return nil
}

// maxResponseBytes bounds the responses that RequestFromPeer reads. The largest is a part of a dump.
const maxResponseBytes = 64 << 20

// RequestFromPeer sends a request to another node and returns the body of a successful response.
func RequestFromPeer(ctx context.Context, link http.RoundTripper, method, target string, body io.Reader) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://perigee"+target, body)
	if err != nil {
		return nil, err
	}
	resp, err := link.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	switch {
	case err != nil:
		return nil, err
	case len(data) > maxResponseBytes:
		return nil, errors.New("the response is too large")
	case resp.StatusCode/100 != 2:
		return nil, Errorf(resp.StatusCode, "%s", bytes.TrimSpace(data))
	}
	return data, nil
}
