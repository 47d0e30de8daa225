// Package access decides what a user's key may read or do through a node. Changes that are signed records do not need it,
// because gossip verifies their authority.
package access

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// Checker checks keys against the cluster's current records.
type Checker struct {
	Gossip *gossip.Gossip
	Claims func() perigee.NodeClaims // of this node
}

// ForRequest returns a check of whether the admin API caller may read a function's logs and usage. The admin socket allows
// everything. On the mesh, the caller must be an operator or be allowed to deploy the function.
func (c *Checker) ForRequest(r *http.Request) func(function string) error {
	pub, ok := peerlink.AdminKeyFrom(r.Context())
	if !ok {
		return func(string) error { return nil }
	}
	return c.ForKey(record.KeyIDOf(pub))
}

// ForKey is ForRequest for a user's key.
func (c *Checker) ForKey(key perigee.KeyID) func(function string) error {
	p, known := c.Gossip.Person(key)
	return func(name string) error {
		function := group.KeyNamed(name).Function // a pattern such as *1 must not match the cell chat@1
		switch {
		case known && p.Role == record.TokenOperator:
			return nil
		case known && p.Role == record.TokenDeploy && !p.Scope.PlacementOnly && p.Scope.AllowsFunction(function):
			return nil
		}
		return &gossip.RefusedError{Rule: gossip.RuleScope, Text: fmt.Sprintf("this key may not deploy %q, so it may not see its logs and usage or access its data: ask an operator for a wider token", function)}
	}
}

// CheckResidency returns an error if a function's requests and logs may not pass through this node unencrypted.
func (c *Checker) CheckResidency(function string) error {
	d := c.Gossip.View().Desired
	fn := d.Functions[function]
	if fn == nil {
		return nil
	}
	if rule, ok := placement.WithinResidency(fn.Policy().Residency, c.Claims(), d.Regions); !ok {
		return fmt.Errorf("node %s is outside the residency of %s (%s): run this command on a node inside it, or use a context from `perigee login`", c.Claims().ID, function, rule)
	}
	return nil
}

// MayReadAccount reports whether the caller may see an account's spending.
func (c *Checker) MayReadAccount(r *http.Request, account string) bool {
	pub, remote := peerlink.AdminKeyFrom(r.Context())
	if !remote {
		return true
	}
	p, known := c.Gossip.Person(record.KeyIDOf(pub))
	return known && !p.Scope.PlacementOnly && p.Scope.AllowsAccount(account, c.Gossip.View().Desired)
}

// NewBudgetScopeCheck returns a function that reports whether an account budget deployed with the key author may stop a
// given function. The result is not safe for concurrent use.
func (c *Checker) NewBudgetScopeCheck() func(author perigee.KeyID, account, function string) bool {
	revoked := map[perigee.KeyID]record.Scope{} // cached, because finding a scope scans all tokens
	return func(author perigee.KeyID, account, function string) bool {
		if p, ok := c.Gossip.Person(author); ok {
			return p.Scope.AllowsBudget(account, function)
		}
		scope, ok := revoked[author]
		if !ok {
			for _, t := range c.Gossip.Tokens() {
				if t.Token.Kind == record.TokenDeploy && t.Redeemed != nil && record.KeyIDOf(t.Redeemed.Public) == author {
					scope = t.Token.Scope
				}
			}
			revoked[author] = scope
		}
		return scope.AllowsBudget(account, function)
	}
}

// AwaitKey reports whether a user's key is known. It waits briefly, in case the user just logged in at another
// node.
func (c *Checker) AwaitKey(ctx context.Context, id perigee.KeyID) bool {
	return peercall.Await(ctx, c.Gossip, deploy.AuthorWait, func() bool {
		_, known := c.Gossip.Person(id)
		return known
	})
}

var errUnroutedNeedsOperator = errors.New("only operators may see requests that matched no function")

// ForTraffic returns a check of whether a key may see the requests of a function.
func (c *Checker) ForTraffic(ctx context.Context, key perigee.KeyID) (func(function string) error, error) {
	if !c.AwaitKey(ctx, key) {
		return nil, UnknownKeyError(key)
	}
	p, _ := c.Gossip.Person(key)
	check := c.ForKey(key)
	return func(function string) error {
		if function == "" && p.Role != record.TokenOperator {
			return errUnroutedNeedsOperator
		}
		return check(function)
	}, nil
}

// CallerKey returns the key of the user who made an admin request, or "" for the admin socket.
func CallerKey(r *http.Request) perigee.KeyID {
	if pub, remote := peerlink.AdminKeyFrom(r.Context()); remote {
		return record.KeyIDOf(pub)
	}
	return ""
}

// UnknownKeyError returns the error for a user key that is unknown or revoked.
func UnknownKeyError(key perigee.KeyID) error {
	return fmt.Errorf("the cluster does not know key %s, or it was revoked: ask an operator for a token and run `perigee login TOKEN`", key)
}
