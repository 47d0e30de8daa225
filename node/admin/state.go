package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// State lists the buckets, SQL databases, blob stores and Durable Object namespaces on all nodes.
type State struct {
	Buckets   []perigee.KeptStore       `json:"buckets"`
	Primaries map[string]StatePrimary   `json:"homes"`          // by function
	Missing   map[perigee.NodeID]string `json:"missing"`        // errors of the nodes that did not respond
	NATS      string                    `json:"nats,omitempty"` // why the sizes of external NATS buckets are unavailable

	Databases []perigee.KeptStore `json:"databases,omitempty"`
	Blobs     []perigee.KeptStore `json:"blobs,omitempty"`   // blob stores
	Objects   []perigee.KeptStore `json:"objects,omitempty"` // namespaces of Durable Objects, with an entry for each cell

	Cells map[string]StateCell `json:"cells,omitempty"` // the further groups of Durable Objects, by names such as chat@3

	// Deleted is set in the list for one function if that was removed, and its replicas have since been deleted.
	Deleted bool `json:"deleted,omitempty"`
}

// The stores produce these responses, so the root package defines them.
type (
	// Replication describes how a function's state is protected at present.
	Replication = perigee.Replication
	// ExportedKey is one line of the export of a bucket.
	ExportedKey = perigee.ExportedKey
	// CopiedState is the result of CopyState.
	CopiedState = perigee.CopiedState
)

// StateCell describes a further Raft group of a function, which stores only Durable Objects.
type StateCell struct {
	StatePrimary
	Function     string         `json:"function"`
	Cell         uint16         `json:"cell"`
	Anchor       perigee.NodeID `json:"anchor"` // the node that leads the cell whenever it can
	Jurisdiction string         `json:"jurisdiction,omitempty"`
	Directory    bool           `json:"directory,omitempty"` // the cell records where the named objects of its jurisdiction are
}

// Groups returns Primaries together with Cells.
func (s State) Groups() map[string]StatePrimary {
	all := map[string]StatePrimary{}
	maps.Copy(all, s.Primaries)
	for name, c := range s.Cells {
		all[name] = c.StatePrimary
	}
	return all
}

// All returns the buckets, then the databases, then the blob stores, then the namespaces.
func (s State) All() []perigee.KeptStore {
	return slices.Concat(s.Buckets, s.Databases, s.Blobs, s.Objects)
}

// StatePrimary describes the primary and the other replicas of a function's state.
type StatePrimary struct {
	perigee.Primary
	Trouble  string   `json:"trouble,omitempty"`  // why the buckets are unavailable; "" if no problem is known
	Warnings []string `json:"warnings,omitempty"` // problems that weaken the guarantee
	// Replication is nil if no running node has a copy.
	Replication *Replication `json:"replication,omitempty"`
	// ReadReplicas serve local reads. They are not among Replication.Replicas, and add nothing to the guarantee.
	ReadReplicas []perigee.ReadReplicaStatus `json:"read_replicas,omitempty"`
	// RetiredCells are the numbers of the function's cells that were deleted because they were empty.
	RetiredCells []uint16 `json:"retired_cells,omitempty"`
}

// Promotion is the result of a request to promote a copy.
type Promotion struct {
	Outcome string         `json:"outcome,omitempty"` // one of the constants below
	Primary perigee.NodeID `json:"primary,omitempty"`
	// Confirmed is when the promoted copy was last known to be up to date. It is zero if that is unknown.
	Confirmed time.Time `json:"confirmed,omitzero"`
	// Lost has a line for each bucket, database and blob store of which a salvage could not read a part.
	Lost string `json:"lost,omitempty"`
}

// The outcomes of a Promotion.
const (
	PromotionDone        = "promoted"
	PromotionSalvaged    = "salvaged"    // the copy was damaged, and its readable keys were kept
	PromotionUnnecessary = "unnecessary" // nothing was changed, because the state has a working primary
)

// State lists the buckets of a function on all nodes. If function is "", it covers all functions.
func (c *Client) State(ctx context.Context, function string) (State, error) {
	return c.get[State](ctx, "/v1/state?"+url.Values{"function": {function}}.Encode())
}

// StateReplication asks the primary of a function's state how it is replicated.
func (c *Client) StateReplication(ctx context.Context, function string) (*Replication, error) {
	r, err := c.get[Replication](ctx, "/v1/state-replication/"+url.PathEscape(function))
	if err != nil {
		return nil, err
	}
	return &r, nil
}

// StateNodes lists the running nodes through which a function's data may pass. If the connected node is one of them, it
// comes first.
func (c *Client) StateNodes(ctx context.Context, function string) (ids []perigee.NodeID, err error) {
	fn, _, err := c.Function(ctx, function)
	if errors.Is(err, ErrNotFound) { // the buckets of a removed function stay on their primary for a while
		s, err := c.State(ctx, function)
		if h, ok := s.Primaries[function]; ok {
			ids = slices.DeleteFunc([]perigee.NodeID{h.Node, h.Standby}, func(id perigee.NodeID) bool { return id == "" })
		}
		for _, cell := range s.Cells {
			if cell.Node != "" && !slices.Contains(ids, cell.Node) {
				ids = append(ids, cell.Node)
			}
		}
		return ids, err
	}
	nodes, errNodes := c.Nodes(ctx)
	catalogue, errRegions := c.Regions(ctx)
	if err := cmp.Or(err, errNodes, errRegions); err != nil {
		return nil, err
	}
	regions := perigee.NewRegions(catalogue)
	for _, n := range nodes {
		switch _, ok := placement.Allowed(fn.Policy(), n.NodeClaims, regions); {
		case ok && n.Self:
			ids = slices.Insert(ids, 0, n.ID)
		case ok && n.State == perigee.NodeAlive:
			ids = append(ids, n.ID)
		}
	}
	return ids, nil
}

// Bucket sends a request to a function's bucket using the guest protocol, in which r.URL holds the key and the query.
// An unsuccessful status is returned as an error.
func (c *Client) Bucket(ctx context.Context, function, bucket string, r *http.Request) (*http.Response, error) {
	return c.asGuest(ctx, "/v1/state/"+function+"/"+bucket, r)
}

// asGuest sends a request in a guest protocol to the route that relays it.
func (c *Client) asGuest(ctx context.Context, path string, r *http.Request) (*http.Response, error) {
	out := r.Clone(ctx)
	out.URL = &url.URL{
		Scheme:   "http",
		Host:     "perigee",
		Path:     path,
		RawQuery: url.Values{"uri": {r.URL.RequestURI()}}.Encode(),
	}
	resp, err := c.rt.RoundTrip(out)
	if err != nil {
		return nil, fmt.Errorf("request to %s: %w", c.name, err)
	}
	if resp.StatusCode < 300 {
		return resp, nil
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	var e APIError
	if json.Unmarshal(text, &e) == nil && e.Error != "" {
		text = []byte(e.Error)
	}
	message := cmp.Or(strings.TrimSpace(string(text)), resp.Status)
	if resp.StatusCode == http.StatusNotFound && e.Error == "" {
		return nil, storeError{message, fs.ErrNotExist}
	}
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusPreconditionFailed, http.StatusRequestEntityTooLarge, http.StatusInsufficientStorage:
		return nil, storeError{message, fs.ErrInvalid}
	}
	return nil, errors.New(message)
}

// storeError is a store's answer. Its kind is fs.ErrNotExist for a key that has no value, and fs.ErrInvalid for a request that
// is invalid, does not fit or fails a condition.
type storeError struct {
	message string
	kind    error
}

func (e storeError) Error() string        { return e.message }
func (e storeError) Is(target error) bool { return target == e.kind }

// ExportBucket streams one node's copy of a bucket, with one JSON line (ExportedKey) per key.
func (c *Client) ExportBucket(ctx context.Context, k perigee.KeptStore) (io.ReadCloser, error) {
	return c.export(ctx, k, url.Values{"cell": {fmt.Sprint(k.Cell)}})
}

// ExportObjects streams the Durable Objects of a namespace from all cells, as a tar archive. See kv.Service.ExportObjects.
func (c *Client) ExportObjects(ctx context.Context, function, namespace string, jurisdictions []string) (io.ReadCloser, error) {
	return c.export(ctx, perigee.KeptStore{
		Function: function,
		Node:     "-",
		ID:       perigee.KindObjects + ":" + namespace,
	}, url.Values{"jurisdiction": jurisdictions})
}

func (c *Client) export(ctx context.Context, k perigee.KeptStore, query url.Values) (io.ReadCloser, error) {
	return c.stream(ctx, http.MethodGet, "/v1/state-export/"+url.PathEscape(k.Function)+"/"+url.PathEscape(string(k.Node))+"/"+url.PathEscape(k.ID)+"?"+query.Encode(), nil)
}

// MoveState moves the primary of a function's buckets to another node.
func (c *Client) MoveState(ctx context.Context, function string, to perigee.NodeID) error {
	return c.change(ctx, "/v1/state-move/"+url.PathEscape(function)+"?to="+url.QueryEscape(string(to)), nil)
}

// MoveStateAutomatically lets the primary of a function's state follow its traffic.
func (c *Client) MoveStateAutomatically(ctx context.Context, function string) error {
	return c.change(ctx, "/v1/state-auto/"+url.PathEscape(function), nil)
}

// DropStore deletes a bucket, a database or a blob store that its function no longer declares. kind is as in perigee.KeptStore.
func (c *Client) DropStore(ctx context.Context, function, kind, name string) error {
	query := url.Values{"kind": {kind}, "name": {name}}
	return c.change(ctx, "/v1/state-drop/"+url.PathEscape(function)+"?"+query.Encode(), nil)
}

// FailOverState makes the copy on node at the primary of a function's state. If at is "", it chooses the most recent copy
// on a running node. force allows this while the primary is still up, and for a damaged copy.
func (c *Client) FailOverState(ctx context.Context, function string, at perigee.NodeID, force bool) (Promotion, error) {
	return c.post[Promotion](ctx, promotionPath(function, at, force), nil)
}

// PlanFailOver returns the result that FailOverState would have now, and changes nothing.
func (c *Client) PlanFailOver(ctx context.Context, function string, at perigee.NodeID, force bool) (Promotion, error) {
	return c.get[Promotion](ctx, promotionPath(function, at, force))
}

func promotionPath(function string, at perigee.NodeID, force bool) string {
	q := url.Values{"at": {string(at)}}
	if force {
		q.Set("force", "1")
	}
	return "/v1/state-promote/" + url.PathEscape(function) + "?" + q.Encode()
}

// ReinstateState replaces a function's state with a set-aside copy on a node. id is a perigee.KeptStore.Copy.
func (c *Client) ReinstateState(ctx context.Context, function string, node perigee.NodeID, id string) error {
	return c.change(ctx, asidePath("reinstate", function, node, id), nil)
}

// DiscardState deletes a set-aside copy of a function's state on a node. id is a perigee.KeptStore.Copy.
func (c *Client) DiscardState(ctx context.Context, function string, node perigee.NodeID, id string) error {
	return c.change(ctx, asidePath("discard", function, node, id), nil)
}

func asidePath(action, function string, node perigee.NodeID, id string) string {
	return "/v1/state-" + action + "/" + url.PathEscape(function) + "/" + url.PathEscape(string(node)) + "/" + url.PathEscape(id)
}
