package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/state"
)

// valueUploadTimeout limits the upload of one value.
const valueUploadTimeout = 5 * time.Minute

// serveState lists the buckets on all nodes, and describes how each function's state is replicated.
func (n *Node) serveState(r *http.Request) (any, error) {
	function, checkAccess := r.URL.Query().Get("function"), n.functionAccessCheck(r)
	out := admin.State{Buckets: []state.Kept{}, Homes: map[string]admin.StateHome{}, Missing: map[perigee.NodeID]string{}}
	surveyed := make(chan *stateSurvey, 1) // in parallel, so that an unresponsive node costs only one timeout
	go func() { surveyed <- n.surveyState(r.Context(), function) }()
	var mu sync.Mutex // guards out
	err := control.AskAll(r.Context(), n.gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		ctx, cancel := limitIfSuspect(ctx, p)
		defer cancel()
		list, err := n.listNodeBuckets(ctx, p.ID, function)
		mu.Lock()
		defer mu.Unlock()
		for _, k := range list {
			switch {
			case checkAccess(k.Function) != nil:
			case k.Kind == "":
				out.Buckets = append(out.Buckets, k)
			case k.Kind == state.KindSQL:
				out.Databases = append(out.Databases, k)
			case k.Kind == state.KindBlob:
				out.Blobs = append(out.Blobs, k)
			case k.Kind == state.KindObjects:
				out.Objects = append(out.Objects, k)
			}
		}
		return err
	}, func(p *perigee.Peer, err error) {
		mu.Lock()
		defer mu.Unlock()
		out.Missing[p.ID] = err.Error()
		if p.State == perigee.NodeLeft {
			out.Missing[p.ID] = "the node has stopped"
		}
	})
	survey := <-surveyed
	for name, claims := range survey.view.Desired.Homes {
		if _, ended := survey.view.Desired.EndedPreviews[name]; ended && function == "" {
			continue // its database is empty, and must not prevent the removal of a node
		}
		if len(claims) > 0 && (function == "" || function == name) && checkAccess(name) == nil {
			h := survey.home(name)
			for _, p := range slices.Concat(survey.forkProblems(name), survey.fullProblems(name)) {
				h.Warnings = append(h.Warnings, p.Message)
			}
			out.Homes[name] = h
		}
	}
	for name, fn := range survey.view.Desired.Functions {
		if len(fn.Live.Manifest.State) > 0 && (function == "" || function == name) && checkAccess(name) == nil {
			list, err := n.state.KeptInNATS(&fn.Live.Manifest)
			if out.Buckets = append(out.Buckets, list...); err != nil {
				out.NATS = err.Error()
			}
		}
	}
	for _, list := range [][]state.Kept{out.Buckets, out.Databases, out.Blobs, out.Objects} {
		slices.SortFunc(list, func(a, b state.Kept) int {
			return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Bucket, b.Bucket), -cmp.Compare(a.Number, b.Number), cmp.Compare(a.Role, b.Role)*-1, cmp.Compare(a.Node, b.Node))
		})
	}
	return out, err
}

func (n *Node) listNodeBuckets(ctx context.Context, id perigee.NodeID, function string) (list []state.Kept, err error) {
	if id == n.ID() {
		return n.state.KeptOfAllKinds(function)
	}
	b, err := control.Fetch(ctx, n.meshLink.Control(id), "/state/kept?kinds=all&function="+url.QueryEscape(function))
	if err != nil {
		return nil, err
	}
	return list, json.Unmarshal(b, &list)
}

// serveStateReplication asks only the primary, so that a deploy can poll it cheaply.
func (n *Node) serveStateReplication(r *http.Request) (any, error) {
	function := r.PathValue("function")
	ctx, cancel := context.WithTimeout(r.Context(), control.AskTime)
	defer cancel()
	return n.state.Replication(ctx, function)
}

// serveBucket performs a bucket request as if the function had made it. The request URI is in the query string.
func (n *Node) serveBucket(w http.ResponseWriter, r *http.Request) {
	function := r.PathValue("function")
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		writeJSONError(w, http.StatusBadRequest, err)
		return
	}
	in := r.WithContext(r.Context())
	in.URL, in.Body = u, io.NopCloser(control.PacedReader(w, r, time.Now().Add(valueUploadTimeout)))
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

// serveStateMove asks the primary of a function's state to move it to another node.
func (n *Node) serveStateMove(r *http.Request) (any, error) {
	function, to := r.PathValue("function"), perigee.NodeID(r.URL.Query().Get("to"))
	h, err := n.stateHome(function)
	if h == nil {
		return nil, err
	}
	if err := n.state.Move(r.Context(), function, to); err != nil {
		return nil, err
	}
	n.recordStateCommand(r, admin.Change{Action: admin.ActionStateMove, Function: function, Target: string(to)})
	return struct{}{}, nil
}

// stateHome is like state.Home, but its error distinguishes an unknown function from a function without state.
func (n *Node) stateHome(function string) (*perigee.Home, error) {
	v := n.View()
	h, err := state.Home(v, function)
	if h == nil && v.Desired.Functions[function] == nil && !state.AwaitsRestore(v, function) {
		return nil, fmt.Errorf("no such function: %s: `perigee ls` lists all functions", function)
	}
	return h, err
}

// relayStateCommand runs a command such as a promotion on another node. If that node refuses, the error is its message alone.
// role describes the node in the error if it is unreachable.
func (n *Node) relayStateCommand(ctx context.Context, role string, id perigee.NodeID, path string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee"+path, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := n.meshLink.Control(id).RoundTrip(r)
	if err != nil {
		return fmt.Errorf("%s %s is unreachable: see `perigee status` for the next step: %w", role, id, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // the status is the fallback
	return errors.New(cmp.Or(strings.TrimSpace(string(text)), resp.Status))
}
