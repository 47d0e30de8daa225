package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/state/engine"
)

// peerReadStallTimeout is how long another node may take to read the next part of a response.
const peerReadStallTimeout = time.Minute

// peerHandler serves a request from another node.
type peerHandler func(r *http.Request, peer perigee.NodeClaims) (*http.Response, error)

// Handle registers the routes for other nodes.
func (s *Service) Handle(mux *http.ServeMux) {
	s.handlePeers(mux, func(r *http.Request) (perigee.NodeClaims, bool) { return s.cfg.Peer(r) })
}

func (s *Service) handlePeers(mux *http.ServeMux, identify func(*http.Request) (perigee.NodeClaims, bool)) {
	for pattern, serve := range map[string]peerHandler{
		"/buckets/{function}/{bucket}":          s.fromAllowedNode(s.serveForwarded), // ?uri= is the guest's URL
		"POST /state/found/{function}":          s.fromAllowedNode(s.serveCreateState),
		"POST /state/log/{function}":            s.fromAllowedNode(s.serveDumpPart),
		"GET /state/export/{function}/{id}":     s.fromAllowedNode(s.serveExport),
		"POST /state/move/{function}":           s.serveMove,
		"POST /state/promote/{function}":        s.servePromote,
		"POST /state/replace/{function}":        s.serveStandbyTakeover,
		"GET /state/report":                     s.serveReport,
		"GET /state/kept":                       s.serveBucketList,
		"GET /state/replication/{function}":     s.serveReplication,
		"POST /state/raft/{kind}/{function...}": s.serveReplica,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			peer, ok := identify(r)
			writeResponseOf(w, r, func() (*http.Response, error) {
				if !ok {
					return nil, newHTTPError(http.StatusForbidden, "only cluster nodes may request function state")
				}
				if s.dirReleased.Load() {
					return s.relayToSuccessor(r, peer)
				}
				return serve(r, peer)
			})
		})
	}
}

func writeResponseOf(w http.ResponseWriter, r *http.Request, serve func() (*http.Response, error)) {
	setDeadline := http.NewResponseController(w).SetWriteDeadline
	_ = setDeadline(time.Time{}) // no deadline, because moving a large state can take arbitrarily long
	resp, err := serve()
	if err != nil {
		resp = errorResponse(r, err)
	}
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	for err = nil; err == nil; _, err = io.CopyN(w, resp.Body, engine.MaxValue) {
		_ = setDeadline(time.Now().Add(peerReadStallTimeout))
	}
	if err != io.EOF { // abort the response, so that the peer does not take a truncated body as complete
		panic(http.ErrAbortHandler)
	}
}

// fromAllowedNode refuses requests from nodes through which the function's values may not pass.
func (s *Service) fromAllowedNode(serve peerHandler) peerHandler {
	return func(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
		if err := Allows(s.cfg.View(), r.PathValue("function"), peer); err != nil {
			return nil, err
		}
		return serve(r, peer)
	}
}

// serveForwarded serves a request from a guest on another node.
func (s *Service) serveForwarded(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	function, bucket := r.PathValue("function"), r.PathValue("bucket")
	r, err := receiveForwarded(r)
	if err != nil {
		return nil, err
	}
	if !isRead(r) && r.Header.Get(headerRequestID) == "" { // a write without a request ID comes from an earlier release, and cannot be retried safely
		return s.do(function, bucket, r)
	}
	v := s.cfg.View()
	if maxAge, ok := maxStale(r); ok {
		if resp := s.serveStale(v, function, bucket, r, maxAge); resp != nil {
			return resp, nil
		}
	}
	if primary := s.primaryOf(v, function); primary != s.cfg.Self.ID {
		return nil, &retryError{text: fmt.Sprintf("%s is not the primary of the state of %s", s.cfg.Self.ID, function), primary: primary}
	}
	return s.serveLocal(function, bucket, r)
}

func (s *Service) serveCreateState(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return respond(r, http.StatusNoContent, http.Header{}, nil), s.Found(r.Context(), r.PathValue("function"))
}

// callReplica sends a replication request to another node. It implements replica.Config.Call.
func (s *Service) callReplica(ctx context.Context, to perigee.NodeID, kind replica.CallKind, function string, body io.Reader) ([]byte, error) {
	if err := checkReplicaCall(s.cfg.View(), kind, function, s.cfg.Self.ID, to); err != nil {
		return nil, err
	}
	link := s.cfg.Control
	if kind == replica.CallSnapshot {
		link = s.cfg.Bulk
	}
	if link == nil {
		return nil, errors.New("the state service is configured without peers")
	}
	return requestFromPeer(ctx, link(to), http.MethodPost, "/state/raft/"+string(kind)+"/"+function, body)
}

func (s *Service) serveReplica(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	v, kind, function := s.cfg.View(), replica.CallKind(r.PathValue("kind")), r.PathValue("function")
	if err := checkReplicaCall(v, kind, function, peer.ID, s.cfg.Self.ID); err != nil {
		return nil, err
	}
	if kind != replica.CallMessages {
		if _, ok := mayStore(v, function, s.cfg.Self); !ok || perigee.CheckLabel(function) != nil {
			return nil, newHTTPError(http.StatusForbidden, "%s may not store the state of %.80q", s.cfg.Self.ID, function)
		}
		if err := s.cfg.Full(); err != nil {
			return nil, newHTTPError(http.StatusInsufficientStorage, "%v", err)
		}
	}
	st, err := s.open()
	if err != nil {
		return nil, err
	}
	response, err := st.replicaHost.Serve(r.Context(), peer.ID, kind, function, checkedReader{r.Body, func() error {
		if kind == replica.CallSnapshot {
			if err := s.cfg.Full(); err != nil {
				return err
			}
		}
		return checkReplicaCall(s.cfg.View(), kind, function, peer.ID, s.cfg.Self.ID)
	}})
	return respond(r, http.StatusOK, http.Header{}, response), err
}

// checkReplicaCall is evaluated by both the sender and the receiver of replication traffic.
func checkReplicaCall(v *perigee.View, kind replica.CallKind, function string, from, to perigee.NodeID) error {
	for _, id := range []perigee.NodeID{from, to} {
		if p := v.Observed.Nodes[id]; p != nil && p.Twin != "" { // the two machines would vote under one member ID
			return newHTTPError(http.StatusConflict, "%s runs on two machines: stop one of them", id)
		}
	}
	if kind == replica.CallMessages {
		return nil
	}
	if _, ok := mayStoreOn(v, function, to); !ok || v.Desired.Functions[function] == nil {
		return newHTTPError(http.StatusForbidden, "%s may not store the state of %.80q", to, function)
	}
	return nil
}

// checkedReader ends a long stream when the conditions under which it was accepted no longer hold.
type checkedReader struct {
	io.Reader
	check func() error
}

func (r checkedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err := r.check(); err != nil {
		return 0, err
	}
	return n, err
}

// maxResponseBytes bounds the responses that requestFromPeer reads. The largest is a part of a dump.
const maxResponseBytes = 64 << 20

// requestFromPeer sends a request to another node and returns the body of a successful response.
func requestFromPeer(ctx context.Context, link http.RoundTripper, method, target string, body io.Reader) ([]byte, error) {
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
		return nil, newHTTPError(resp.StatusCode, "%s", bytes.TrimSpace(data))
	}
	return data, nil
}
