package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/logs"
	"github.com/perigee-edge/perigee/placement"
)

const (
	maxManifestBytes     = 256 << 10 // a manifest as JSON may be four times as large as the limit for TOML
	maxRecordsPerRequest = 64
)

// meshAdminHandler wraps adminHandler with authentication for callers on the mesh port.
func (n *Node) meshAdminHandler() http.Handler {
	inner := n.adminHandler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pub, ok := peerlink.AdminKeyFrom(r.Context())
		if !ok {
			writeJSONError(w, http.StatusUnauthorized, errors.New("authentication required: run `perigee login TOKEN` first"))
			return
		}
		id := record.KeyIDOf(pub)
		if !n.awaitUserKey(r.Context(), id) {
			writeJSONError(w, http.StatusForbidden, unknownKeyError(id))
			return
		}
		inner.ServeHTTP(w, r)
	})
}

// awaitUserKey reports whether a user's key is known. It waits briefly, in case the user just logged in at another
// node.
func (n *Node) awaitUserKey(ctx context.Context, id perigee.KeyID) bool {
	return control.Await(ctx, n.gossip, deploy.AuthorWait, func() bool {
		_, known := n.gossip.Person(id)
		return known
	})
}

// jsonHandler returns a handler that responds with the result of f as JSON. Reading the request body times out if the
// client stalls.
func jsonHandler(f func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		in := *r
		in.Body = io.NopCloser(control.PacedReader(w, r, time.Now().Add(control.StallTime)))
		v, err := f(&in)
		if err = control.OrRestarts(r.Context(), err); err != nil {
			writeJSONError(w, httpStatusForError(err), err)
			return
		}
		control.WriteJSON(w, http.StatusOK, v)
	}
}

// httpStatusForError maps an error to an HTTP status code.
func httpStatusForError(err error) int {
	switch gossip.RuleOf(err) {
	case gossip.RuleShape, gossip.RuleManifest:
		return http.StatusBadRequest
	case gossip.RuleAuthor, gossip.RuleSignature, gossip.RuleRight, gossip.RuleScope, gossip.RuleRevoked:
		return http.StatusForbidden
	case gossip.RuleStorage:
		return http.StatusInsufficientStorage
	}
	if errors.Is(err, control.ErrRestarts) {
		return http.StatusServiceUnavailable
	}
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		return http.StatusRequestEntityTooLarge
	}
	return http.StatusConflict
}

func writeJSONError(w http.ResponseWriter, status int, err error) {
	control.WriteJSON(w, status, admin.APIError{Error: err.Error()})
}

func (n *Node) servePlan(r *http.Request) (any, error) {
	var m perigee.Manifest
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxManifestBytes)).Decode(&m); err != nil {
		return nil, fmt.Errorf("read the manifest: %w", err)
	}
	v := n.View()
	if err := deploy.CheckManifest(&m, v.Desired.Regions); err != nil {
		return nil, err
	}
	fn := &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
	return placement.Foresee(v, fn), nil
}

func (n *Node) serveSubmitRecords(r *http.Request) (any, error) {
	frames, err := admin.ReadFrames(r.Body, maxRecordsPerRequest)
	if err != nil {
		return nil, err
	}
	if len(frames) == 0 {
		return nil, errors.New("the request contains no record")
	}
	if err := n.deployer.CheckAccounts(frames...); err != nil {
		return nil, err
	}
	if err := n.deployer.CheckQueueExemptions(frames...); err != nil {
		return nil, err
	}
	if err := n.deployer.CheckSplitScope(frames...); err != nil {
		return nil, err
	}
	if err := n.deployer.CheckPromotions(r.Context(), frames...); err != nil {
		return nil, err
	}
	ack, err := n.gossip.Submit(context.WithoutCancel(r.Context()), frames...)
	if err != nil {
		return nil, err
	}
	return admin.Ack{Stored: ack.Stored}, nil
}

func (n *Node) serveDeploy(w http.ResponseWriter, r *http.Request) {
	body := control.PacedReader(w, r, time.Now().Add(deploy.Timeout))
	revision, err := admin.ReadFrame(body)
	if err != nil {
		writeJSONError(w, http.StatusBadRequest, fmt.Errorf("read the revision record: %w", err))
		return
	}
	pointer, err := admin.ReadFrame(body)
	if err != nil {
		writeJSONError(w, http.StatusBadRequest, fmt.Errorf("read the record that makes the revision live: %w", err))
		return
	}
	// Progress events are streamed while the bundle is still being uploaded.
	conn := http.NewResponseController(w)
	_ = conn.EnableFullDuplex() // only needed for HTTP/1
	w.Header().Set("Content-Type", "application/x-ndjson")
	enc := json.NewEncoder(w)
	send := func(e admin.DeployEvent) {
		_ = enc.Encode(e) // a disconnect cancels the request's context
		_ = conn.Flush()
	}
	last, err := n.deployer.Deploy(r.Context(), revision, pointer, body, send)
	if err != nil {
		last = admin.DeployEvent{Error: err.Error(), Output: deploy.StartOutput(err)}
		if errors.Is(err, control.ErrRestarts) {
			last.Code = admin.CodeRestarting
		}
	}
	send(last)
	// In full-duplex mode, net/http requires the handler to consume the request body. The client is still uploading if
	// the bundle was rejected or already stored.
	if r.ProtoMajor == 1 {
		_, _ = io.Copy(io.Discard, io.LimitReader(body, int64(deploy.MaxArchive)))
	}
}

func (n *Node) serveHasEngine(r *http.Request) (any, error) {
	d, err := perigee.ParseDigest(r.PathValue("digest"))
	return err == nil && n.replicator.HasEngine(r.Context(), d), err
}

// serveEngine handles POST /v1/engines?size=BYTES. The body contains a deploy's records followed by its language
// engine.
func (n *Node) serveEngine(w http.ResponseWriter, r *http.Request) {
	size, err := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	if err == nil {
		err = n.deployer.TakeEngine(r.Context(), size, control.PacedReader(w, r, time.Now().Add(deploy.Timeout)))
	}
	if err != nil {
		writeJSONError(w, httpStatusForError(err), err)
		return
	}
	control.WriteJSON(w, http.StatusOK, struct{}{})
}

func (n *Node) serveDrain(*http.Request) (any, error) {
	n.setDraining()
	return struct{}{}, nil
}

// serveLogs handles GET /v1/functions/{function}/logs.
func (n *Node) serveLogs(w http.ResponseWriter, r *http.Request) {
	q, err := logs.ParseQuery(r)
	switch {
	case err != nil:
		writeJSONError(w, http.StatusBadRequest, err)
		return
	case n.View().Desired.Functions[q.Function] == nil:
		writeJSONError(w, http.StatusNotFound, fmt.Errorf("no function %q: `perigee ls` lists all functions", q.Function))
		return
	case q.Node != "" && n.View().Observed.Nodes[q.Node] == nil:
		writeJSONError(w, http.StatusNotFound, fmt.Errorf("there is no node %q: `perigee node ls` lists them", q.Node))
		return
	}
	if err := n.functionAccessCheck(r)(q.Function); err != nil {
		writeJSONError(w, httpStatusForError(err), err)
		return
	}
	if err := n.checkResidency(q.Function); err != nil {
		writeJSONError(w, http.StatusForbidden, err)
		return
	}
	n.logs.Serve(w, r, q)
}
