package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/state"
)

// bucketTime is the timeout for uploading a value.
const bucketTime = 5 * time.Minute

func (n *Node) stateRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/state", jsonHandler(n.serveState))
	mux.HandleFunc("/v1/state/{function}/{bucket}", n.serveBucket)
	mux.HandleFunc("GET /v1/state-export/{function}/{node}/{id}", n.serveStateExport)
	mux.HandleFunc("POST /v1/state-move/{function}", jsonHandler(n.serveStateMove))
	mux.HandleFunc("POST /v1/state-promote/{function}", jsonHandler(n.serveStatePromote))
	mux.HandleFunc("GET /v1/restore", jsonHandler(n.servePendingRestores))
	mux.Handle("PUT /v1/restore/{function}/{item}", n.trackPendingWrite(http.HandlerFunc(n.serveRestore)))
}

// serveState lists the buckets on all nodes.
func (n *Node) serveState(r *http.Request) (any, error) {
	function, may := r.URL.Query().Get("function"), n.functionAccessCheck(r)
	out := admin.State{Buckets: []state.Kept{}, Homes: map[string]admin.StateHome{}, Missing: map[perigee.NodeID]string{}}
	v := n.View()
	for name := range v.Desired.Homes {
		if (function == "" || function == name) && may(name) == nil {
			h, err := state.Home(v, name)
			one := admin.StateHome{Home: *h}
			if err != nil {
				one.Trouble = err.Error()
			} else if fn := v.Desired.Functions[name]; fn != nil {
				one.Trouble = stateUnavailableWarning(v, fn)
			}
			out.Homes[name] = one
		}
	}
	var mu sync.Mutex // guards out
	err := control.AskAll(r.Context(), n.gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		list, err := n.listNodeBuckets(ctx, p.ID, function)
		mu.Lock()
		defer mu.Unlock()
		for _, k := range list {
			if may(k.Function) == nil {
				out.Buckets = append(out.Buckets, k)
			}
		}
		return err
	}, func(p *perigee.Peer, err error) {
		mu.Lock()
		defer mu.Unlock()
		out.Missing[p.ID] = err.Error()
	})
	for name, fn := range v.Desired.Functions {
		if len(fn.Live.Manifest.State) > 0 && (function == "" || function == name) && may(name) == nil {
			list, err := n.state.KeptInNATS(&fn.Live.Manifest)
			if out.Buckets = append(out.Buckets, list...); err != nil {
				out.NATS = err.Error()
			}
		}
	}
	slices.SortFunc(out.Buckets, func(a, b state.Kept) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Bucket, b.Bucket), -cmp.Compare(a.Number, b.Number), cmp.Compare(a.Role, b.Role)*-1, cmp.Compare(a.Node, b.Node))
	})
	return out, err
}

func (n *Node) listNodeBuckets(ctx context.Context, id perigee.NodeID, function string) (list []state.Kept, err error) {
	if id == n.ID() {
		return n.state.Kept(function)
	}
	b, err := control.Fetch(ctx, n.meshLink.Control(id), "/state/kept?function="+url.QueryEscape(function))
	if err != nil {
		return nil, err
	}
	return list, json.Unmarshal(b, &list)
}

// serveBucket performs a bucket request as if the function had made it. The request URI is in the query string.
func (n *Node) serveBucket(w http.ResponseWriter, r *http.Request) {
	function := r.PathValue("function")
	if err := n.functionAccessCheck(r)(function); err != nil {
		writeJSONError(w, httpStatusForError(err), err)
		return
	}
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		writeJSONError(w, http.StatusBadRequest, err)
		return
	}
	in := r.WithContext(r.Context())
	in.URL, in.Body = u, io.NopCloser(control.PacedReader(w, r, time.Now().Add(bucketTime)))
	resp, _ := n.state.Do(function, r.PathValue("bucket"), in) // the response describes any error
	defer resp.Body.Close()
	for k, v := range resp.Header {
		w.Header()[k] = v
	}
	w.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(control.PacedWriter(w), resp.Body) // the client detects a truncated body
}

func (n *Node) serveStateExport(w http.ResponseWriter, r *http.Request) {
	function, node, id := r.PathValue("function"), perigee.NodeID(r.PathValue("node")), r.PathValue("id")
	if err := n.functionAccessCheck(r)(function); err != nil {
		writeJSONError(w, httpStatusForError(err), err)
		return
	}
	if err := state.Allows(n.View(), function, n.Claims()); err != nil && node != n.ID() {
		writeJSONError(w, http.StatusForbidden, err)
		return
	}
	out := control.PacedWriter(w)
	var err error
	if node == n.ID() {
		err = n.state.Export(function, id, out)
	} else {
		var resp *http.Response
		if resp, err = control.Get(r.Context(), n.meshLink.Control(node), "/state/export/"+url.PathEscape(function)+"/"+url.PathEscape(id)); err == nil {
			defer resp.Body.Close()
			_, err = io.Copy(out, resp.Body)
		}
	}
	if err != nil { // the client must not mistake a partial export for a complete one
		n.log.Warn("failed to export a bucket", "function", function, "peer", node, "err", err)
		panic(http.ErrAbortHandler)
	}
}

// serveStateMove asks the primary of a function's buckets to move them to another node.
func (n *Node) serveStateMove(r *http.Request) (any, error) {
	function, to := r.PathValue("function"), perigee.NodeID(r.URL.Query().Get("to"))
	if err := n.functionAccessCheck(r)(function); err != nil {
		return nil, err
	}
	h, err := state.Home(n.View(), function)
	if h == nil {
		return nil, err
	}
	if h.Node == n.ID() {
		return struct{}{}, n.state.Move(r.Context(), function, to)
	}
	_, err = control.Post(r.Context(), n.meshLink.Control(h.Node), "/state/move/"+url.PathEscape(function)+"?to="+url.QueryEscape(string(to)), nil)
	return struct{}{}, err
}

// serveStatePromote promotes a node that has a copy of a function's buckets to primary.
func (n *Node) serveStatePromote(r *http.Request) (any, error) {
	function, at, force := r.PathValue("function"), perigee.NodeID(r.URL.Query().Get("at")), r.URL.Query().Get("force")
	if err := n.functionAccessCheck(r)(function); err != nil {
		return nil, err
	}
	v := n.View()
	h, err := state.Home(v, function)
	if h == nil {
		return nil, err
	}
	if at = cmp.Or(at, h.Standby); at == "" {
		return nil, fmt.Errorf("promote the state of %s: its home %s has no standby", function, h.Node)
	}
	if p := v.Observed.Nodes[h.Node]; err == nil && p != nil && p.State == perigee.NodeAlive && force == "" {
		return nil, fmt.Errorf("promote the state of %s: its home %s is up: use `perigee state move %s %s`, which loses no writes, or --force to fail over anyway", function, h.Node, function, at)
	}
	if at == n.ID() {
		return struct{}{}, n.state.Promote(r.Context(), function, force != "")
	}
	_, err = control.Post(r.Context(), n.meshLink.Control(at), "/state/promote/"+url.PathEscape(function)+"?force="+url.QueryEscape(force), nil)
	return struct{}{}, err
}
