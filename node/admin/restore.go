package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

// RestoreNeed describes the data of one function that a backup could supply. Each further cell has its own, with a name such as
// chat@3, once the function's cell 0 is in service.
type RestoreNeed struct {
	Function string           `json:"function"`
	Node     perigee.NodeID   `json:"node,omitempty"`    // where to send the data; "" if no allowed node is up
	State    bool             `json:"state,omitempty"`   // no node has any state for the function
	Lost     bool             `json:"lost,omitempty"`    // the state was on removed nodes, or its only copy is missing or damaged
	Bundles  []perigee.Digest `json:"bundles,omitempty"` // missing bundles: the live revision's first, then rollback targets
	Engines  []perigee.Digest `json:"engines,omitempty"` // the engines and layers that those bundles run on
	Pending  []string         `json:"pending,omitempty"` // "code", "state" or both, if the function cannot work without them
	Cells    []uint16         `json:"cells,omitempty"`   // for a cell: the numbers of all cells of its function
}

// RestoreNeeds lists the data that the cluster would accept from a backup.
func (c *Client) RestoreNeeds(ctx context.Context) ([]RestoreNeed, error) {
	return c.get[[]RestoreNeed](ctx, "/v1/restore")
}

// RestoreBundle stores a bundle or an engine of a function on the node.
func (c *Client) RestoreBundle(ctx context.Context, function string, d perigee.Digest, size int64, content io.Reader) error {
	return c.uploadRestoreItem(ctx, function, fmt.Sprintf("%s?size=%d", d, size), content)
}

// RestoreState makes the node the primary of a function's state. Each part of the dump is preceded by its length, as a
// big-endian uint32, and a length of zero ends the dump. If dump has the method Size() int64, a node without room for that
// many bytes refuses it at once.
func (c *Client) RestoreState(ctx context.Context, function string, dump io.Reader) error {
	return c.uploadRestoreItem(ctx, function, "state?size="+sizeOf(dump), dump)
}

// sizeOf returns the parameter size for a dump. It is 0 if the size is unknown.
func sizeOf(dump io.Reader) string {
	if sized, ok := dump.(interface{ Size() int64 }); ok {
		return strconv.FormatInt(sized.Size(), 10)
	}
	return "0"
}

// ReplacedState names the set-aside copy with which ReinstateState undoes ReplaceStateFor.
type ReplacedState struct {
	Node perigee.NodeID `json:"node"`
	Copy string         `json:"copy,omitempty"` // the copy's ID; "" if the node had no state of the function
}

// ReplaceStateFor is like RestoreState, but also replaces state that is in use. The node must then be its primary. Unless
// revision is "", the data is unavailable until its cells have arrived and that revision is live. The revision "any" waits
// only for the cells.
func (c *Client) ReplaceStateFor(ctx context.Context, function string, revision perigee.RevisionID, dump io.Reader) (ReplacedState, error) {
	query := url.Values{"revision": {string(revision)}, "size": {sizeOf(dump)}}
	return c.post[ReplacedState](ctx, "/v1/state-replace/"+url.PathEscape(function)+"?"+query.Encode(), dump)
}

// ReinstateStateFor is like ReinstateState, but waits as ReplaceStateFor does.
func (c *Client) ReinstateStateFor(ctx context.Context, function string, revision perigee.RevisionID, node perigee.NodeID, id string) error {
	return c.change(ctx, asidePath("reinstate", function, node, id)+"?revision="+url.QueryEscape(string(revision)), nil)
}

// CopyState copies a function's data to a preview that is about to be deployed. The node becomes the preview's primary.
func (c *Client) CopyState(ctx context.Context, source string, preview *perigee.Manifest) (CopiedState, error) {
	return c.postJSON[CopiedState](ctx, "/v1/state-copy/"+url.PathEscape(source), preview)
}

func (c *Client) uploadRestoreItem(ctx context.Context, function, item string, body io.Reader) error {
	_, err := c.call[struct{}](ctx, http.MethodPut, "/v1/restore/"+url.PathEscape(function)+"/"+item, body)
	return err
}

// Remote reports whether the client is connected over the network rather than to a node's admin socket.
func (c *Client) Remote() bool {
	switch c.rt.(type) {
	case *peerlink.Client, watchedTransport:
		return true
	}
	return false
}

// Via returns a connection to a specific node, which is p itself if p is already connected to that node.
func (p *UserClient) Via(ctx context.Context, id perigee.NodeID) (via *UserClient, close func(), err error) {
	status, err := p.Status(ctx)
	if err != nil || status.Node == id {
		return p, func() {}, err
	}
	nodes, err := p.Nodes(ctx)
	if err != nil {
		return nil, nil, err
	}
	err = errors.New("no such node: see `perigee node ls`")
	for _, n := range nodes {
		switch {
		case n.ID != id:
		case p.Key == nil:
			err = errors.New("a key is required: use --key, or run the command on that node")
		default:
			via, close, err = Dial(ctx, []string{n.Addr.String()}, p.Key, status.Record)
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("connect to %s: %w", id, err)
	}
	if p.watch != nil {
		via.watchWith(p.watch)
	}
	return via, close, nil
}

// CheckRestore returns an error if the cluster would refuse to make a revision from a backup live. m has the placement that will
// apply. A node of 0.10 cannot tell in advance, and refuses only the deploy or the promotion itself.
func (c *Client) CheckRestore(ctx context.Context, m *perigee.Manifest) error {
	body, err := json.Marshal(m)
	if err != nil {
		return err
	}
	resp, err := c.do(ctx, http.MethodPost, "/v1/restore/check", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil
	}
	_, err = c.decode[struct{}](resp)
	return err
}
