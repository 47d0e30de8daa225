package node

import (
	"crypto/ed25519"
	"fmt"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/placement"
)

var errRemoteUpgrade = &gossip.RefusedError{Rule: gossip.RuleRight, Text: "upgrade: a node is upgraded on its own machine: run this command there"}

// checkPeerKey rejects a node whose ID is bound to a different key. If id is "", the caller is a user, who is rejected if
// the key was revoked.
func (n *Node) checkPeerKey(id perigee.NodeID, key ed25519.PublicKey) error {
	if id == "" {
		if n.gossip.KeyEnded(key) {
			return unknownKeyError(record.KeyIDOf(key))
		}
		return nil
	}
	if bound := n.gossip.NameKey(id); bound != nil && !bound.Equal(key) {
		return fmt.Errorf("the name of node %s belongs to another key: join again as another node", id)
	}
	return nil
}

// unknownKeyError returns the error for a user key that is unknown or revoked.
func unknownKeyError(key perigee.KeyID) error {
	return fmt.Errorf("the cluster does not know key %s, or it was revoked: ask an operator for a token and run `perigee login TOKEN`", key)
}

// requireMember restricts h to nodes that have a signed membership record. A certificate is not enough, because a
// removed signer can still issue certificates. Paths under exemptPrefix are exempt so that the membership record
// itself can be delivered.
func (n *Node) requireMember(exemptPrefix string, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, _ := control.PeerOf(r)
		member := func() bool { return n.gossip.Member(c.ID) }
		if !member() && (exemptPrefix == "" || !strings.HasPrefix(r.URL.Path, exemptPrefix)) && !control.Await(r.Context(), n.gossip, deploy.AuthorWait, member) {
			http.Error(w, fmt.Sprintf("node %s has no membership record in this cluster: join with a token", c.ID), http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// functionAccessCheck returns a check of whether the admin API caller may read a function's logs and usage. The admin socket allows
// everything. On the mesh, the caller must be an operator or be allowed to deploy the function.
func (n *Node) functionAccessCheck(r *http.Request) func(function string) error {
	pub, ok := peerlink.AdminKeyFrom(r.Context())
	if !ok {
		return func(string) error { return nil }
	}
	return n.keyAccessCheck(record.KeyIDOf(pub))
}

// keyAccessCheck is functionAccessCheck for a user's key.
func (n *Node) keyAccessCheck(key perigee.KeyID) func(function string) error {
	p, known := n.gossip.Person(key)
	return func(function string) error {
		switch {
		case known && p.Role == record.TokenOperator:
			return nil
		case known && p.Role == record.TokenDeploy && !p.Scope.PlacementOnly && p.Scope.AllowsFunction(function):
			return nil
		}
		return &gossip.RefusedError{Rule: gossip.RuleScope, Text: fmt.Sprintf("this key may not deploy %q, so it may not see its logs and usage or access its data: ask an operator for a wider token", function)}
	}
}

// checkResidency returns an error if a function's requests and logs may not pass through this node unencrypted.
func (n *Node) checkResidency(function string) error {
	d := n.View().Desired
	fn := d.Functions[function]
	if fn == nil {
		return nil
	}
	if rule, ok := placement.Allowed(&perigee.Policy{Residency: fn.Policy().Residency}, n.Claims(), d.Regions); !ok {
		return fmt.Errorf("node %s is outside the residency of %s (%s): run this command on a node inside it, or use a context from `perigee login`", n.ID(), function, rule)
	}
	return nil
}

// mayReadAccount reports whether the caller may see an account's spending.
func (n *Node) mayReadAccount(r *http.Request, account string) bool {
	pub, remote := peerlink.AdminKeyFrom(r.Context())
	if !remote {
		return true
	}
	p, known := n.gossip.Person(record.KeyIDOf(pub))
	return known && !p.Scope.PlacementOnly && p.Scope.AllowsAccount(account, n.View().Desired)
}

// newBudgetScopeCheck returns a function that reports whether an account budget deployed with the key author may stop a
// given function. The result is not safe for concurrent use.
func (n *Node) newBudgetScopeCheck() func(author perigee.KeyID, account, function string) bool {
	revoked := map[perigee.KeyID]record.Scope{} // cached, because finding a scope scans all tokens
	return func(author perigee.KeyID, account, function string) bool {
		if p, ok := n.gossip.Person(author); ok {
			return p.Scope.AllowsBudget(account, function)
		}
		scope, ok := revoked[author]
		if !ok {
			for _, t := range n.gossip.Tokens() {
				if t.Token.Kind == record.TokenDeploy && t.Redeemed != nil && record.KeyIDOf(t.Redeemed.Public) == author {
					scope = t.Token.Scope
				}
			}
			revoked[author] = scope
		}
		return scope.AllowsBudget(account, function)
	}
}
