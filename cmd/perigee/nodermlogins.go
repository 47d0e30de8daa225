package main

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
)

// clientAvoiding is like signingClient, but connects to another node than id, which cannot remove itself. On a node's own
// machine, it returns the connection to id, and checkRemovable refuses.
func (t *clusterTarget) clientAvoiding(cmd *cobra.Command, id perigee.NodeID, distrusted bool) (*admin.UserClient, error) {
	ctx := cmd.Context()
	t.avoidedNode = id
	p, err := t.signingClient(ctx)
	if err != nil || !p.Remote() || !t.login.leadsTo(p, id) {
		return p, err
	}

	// The login reaches no other node. What this one says serves only to find one.
	genesis := p.Genesis
	remedy := fmt.Sprintf("name one with %s=HOST:PORT", addrsEnvVar)
	nodes, err := p.Nodes(ctx)
	if err != nil {
		return nil, fmt.Errorf("find another node than %s: %w: %s", id, err, remedy)
	}

	errs := []error{fmt.Errorf("node %s cannot remove itself, and no other node is reachable: join or start one, or %s", id, remedy)}
	for _, n := range nodes {
		if n.ID == id || n.State != perigee.NodeAlive || len(errs) > maxRedials {
			continue
		}

		via, err := t.via(ctx, p, n.ID)
		if err == nil && (via.Node == id || via.Genesis != genesis) {
			err = fmt.Errorf("%s is not the address of %s", n.Addr, n.ID)
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}

		if distrusted {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: only %s says that %s is at %s: if that is not your machine, repeat the command with %s=HOST:PORT\n",
				id, via.Node, via.Addr, addrsEnvVar)
		}
		if t.login != nil {
			others := slices.DeleteFunc(slices.Clone(t.login.Addrs), func(addr string) bool { return addr == via.Addr })
			err = t.login.refreshAddrs(ctx, via, slices.Insert(others, 0, via.Addr))
		}
		return via, err
	}
	return nil, errors.Join(errs...)
}

// forgetNode keeps the login from connecting to a removed node, whose certificate it would still accept.
func (t *clusterTarget) forgetNode(stderr io.Writer, id perigee.NodeID, nodes []admin.NodeStatus) {
	c := t.login
	if c == nil {
		return
	}

	// A node can advertise any address, so one that another node has must stay.
	c.Addrs = slices.DeleteFunc(c.Addrs, func(addr string) bool {
		isInUse := slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool { return n.ID != id && n.Addr.String() == addr })
		return c.Nodes[addr] == id && !isInUse
	})
	maps.DeleteFunc(c.Nodes, func(_ string, name perigee.NodeID) bool { return name == id }) // its successor may get the address
	if err := c.save(); err != nil {
		fmt.Fprintf(stderr, "warning: context %s still has the address of %s: %v\n", c.Name, id, err)
	}
}

// printStrandedKeys names the logins and CI credentials that need another address after a removal.
func printStrandedKeys(cmd *cobra.Command, p *admin.UserClient, id perigee.NodeID, nodes []admin.NodeStatus) {
	self := slices.IndexFunc(nodes, func(n admin.NodeStatus) bool { return n.Self })
	stderr := cmd.ErrOrStderr()
	setting := fmt.Sprintf("%s=%s", addrsEnvVar, nodes[self].Addr)

	tokens, err := p.Tokens(cmd.Context())
	stranded := strandedKeys(tokens, nodes, id, record.KeyIDOf(p.Key.Public().(ed25519.PublicKey)))
	switch {
	case err != nil:
		fmt.Fprintf(stderr, "other logins and CI credentials may know only the address of %s (%v)\n", id, err)
	case len(stranded) > 0:
		fmt.Fprintf(stderr, "these keys are older than all remaining nodes, and may know none of their addresses: %s\n", display.List(stranded))
	default:
		return
	}
	fmt.Fprintf(stderr, "  for a login, run once: %s perigee status\n  for CI, set %[1]s, or replace the credential with `perigee key create --ci`\n", setting)
}

// strandedKeys returns the keys, other than own, that were registered before any of the remaining nodes had joined.
func strandedKeys(tokens []admin.TokenStatus, nodes []admin.NodeStatus, removed perigee.NodeID, own perigee.KeyID) (keys []string) {
	joined := map[perigee.NodeID]time.Time{} // zero for the node that created the cluster
	for _, k := range tokens {
		if k.Kind == record.TokenNode {
			joined[perigee.NodeID(k.Redeemed)] = k.UsedAt
		}
	}

	for _, k := range tokens {
		if k.Kind == record.TokenNode || k.Redeemed == "" || k.Redeemed == string(own) || k.KeyRevoked {
			continue
		}

		knowsNode := slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool {
			return n.ID != removed && n.State != perigee.NodeDead && joined[n.ID].Before(k.UsedAt)
		})
		switch {
		case knowsNode:
		case k.Name != "":
			keys = append(keys, fmt.Sprintf("%s (%s)", k.Name, k.Redeemed))
		default:
			keys = append(keys, k.Redeemed)
		}
	}
	return keys
}
