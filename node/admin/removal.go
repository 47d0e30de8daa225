package admin

import (
	"context"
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

// LockRemoval makes one attempt to take the lock for the removal of a node. token is any unique text. A node of an
// earlier release has no lock, and the attempt succeeds.
func (c *Client) LockRemoval(ctx context.Context, id perigee.NodeID, token string) (lock RemovalLock, err error) {
	resp, err := c.do(ctx, http.MethodPost, "/v1/removal-lock?"+url.Values{"node": {string(id)}, "token": {token}}.Encode(), nil)
	if err != nil {
		return lock, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNotFound {
		err = c.decode(resp, &lock)
	}
	return lock, err
}

// UnlockRemoval releases the lock of a removal that is not going to happen. The lock expires if that fails.
func (c *Client) UnlockRemoval(ctx context.Context, token string) {
	if resp, err := c.do(ctx, http.MethodDelete, "/v1/removal-lock?token="+url.QueryEscape(token), nil); err == nil {
		resp.Body.Close()
	}
}
