package admin

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
)

// RemovalLockLifetime is how long the lock for a removal lasts if the node is not removed and the lock is not released.
const RemovalLockLifetime = 2 * time.Minute

// RemovalLock is the result of an attempt to become the only removal of a node that is in progress.
type RemovalLock struct {
	// Busy is the node whose removal holds the lock instead, or "" if the attempt succeeded.
	Busy perigee.NodeID `json:"busy,omitempty"`
	// Silent lists the nodes that did not respond. Another removal may count on them, so this one must not.
	Silent []perigee.NodeID `json:"silent,omitempty"`
}

// LockRemoval makes one attempt to take the lock for the removal of a node. token is any unique text.
func (c *Client) LockRemoval(ctx context.Context, id perigee.NodeID, token string) (lock RemovalLock, err error) {
	return c.lockRemoval(ctx, url.Values{"node": {string(id)}, "token": {token}})
}

// LockRemovalUnasked is like LockRemoval, but the node that is being removed cannot object or cause a delay.
func (c *Client) LockRemovalUnasked(ctx context.Context, id perigee.NodeID, token string) (RemovalLock, error) {
	return c.lockRemoval(ctx, url.Values{"node": {string(id)}, "token": {token}, "unasked": {"1"}})
}

// LockRemovalUrgently is like LockRemovalUnasked, and also takes over a lock that the node has asked its peers for. A
// compromised node could otherwise hold the lock forever.
func (c *Client) LockRemovalUrgently(ctx context.Context, id perigee.NodeID, token string) (RemovalLock, error) {
	return c.lockRemoval(ctx, url.Values{"node": {string(id)}, "token": {token}, "unasked": {"1"}, "urgent": {"1"}})
}

func (c *Client) lockRemoval(ctx context.Context, query url.Values) (RemovalLock, error) {
	return c.post[RemovalLock](ctx, "/v1/removal-lock?"+query.Encode(), nil)
}

// UnlockRemoval releases the lock of a removal that is not going to happen. The lock expires if that fails.
func (c *Client) UnlockRemoval(ctx context.Context, token string) {
	if resp, err := c.do(ctx, http.MethodDelete, "/v1/removal-lock?token="+url.QueryEscape(token), nil); err == nil {
		resp.Body.Close()
	}
}

// DrainOrder tells a node to drain before its removal. It is void once that node has restarted.
type DrainOrder struct {
	Node      perigee.NodeID    `json:"node"`
	Key       ed25519.PublicKey `json:"key"`
	Signature []byte            `json:"signature"`
}

func drainMessage(cluster perigee.ClusterID, id perigee.NodeID, incarnation uint64) []byte {
	return fmt.Appendf(nil, "perigee drain v1\x00%s\x00%s\x00%d", cluster, id, incarnation)
}

// IsFor reports whether Key has signed the order for a node's process. incarnation is that of perigee.Row.
func (o DrainOrder) IsFor(cluster perigee.ClusterID, id perigee.NodeID, incarnation uint64) bool {
	return len(o.Key) == ed25519.PublicKeySize && ed25519.Verify(o.Key, drainMessage(cluster, id, incarnation), o.Signature)
}

// DrainForRemoval makes another node hand over its work and finish its requests, and reports whether it is done. It may be
// repeated. The node serves nothing more until it restarts.
func (p *UserClient) DrainForRemoval(ctx context.Context, id perigee.NodeID, incarnation uint64) (drained bool, err error) {
	signature := ed25519.Sign(p.Key, drainMessage(p.Cluster, id, incarnation))
	return p.postJSON[bool](ctx, "/v1/removal-drain", DrainOrder{id, p.Key.Public().(ed25519.PublicKey), signature})
}
