package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

// unlistedDialTimeout is how long an address that the cluster no longer lists may take to prove that it still works.
const unlistedDialTimeout = 2 * time.Second

// connect reaches a node with this login, and saves the current addresses, so that the login outlives its first nodes.
// It tries t.avoidedNode last, and saves nothing that this node says.
func (c *clusterContext) connect(ctx context.Context, t *clusterTarget, key ed25519.PrivateKey) (p *admin.UserClient, done func(), err error) {
	avoided := t.avoidedNode
	addrs := slices.Clone(c.Addrs)
	if !usesCredential() { // otherwise the variable belongs to the credential's cluster
		if addrs, err = overrideAddrs(addrs); err != nil {
			return nil, nil, err
		}
	}
	if avoided != "" {
		addrs = c.withNodeLast(addrs, avoided)
	}

	p, done, err = admin.Dial(ctx, addrs, key, c.Genesis)
	if errors.Is(err, identity.ErrUnknownCA) { // the cluster may have been restored from a backup
		if c.Genesis, err = join.FollowTrusting(ctx, addrs, c.Genesis, key.Public().(ed25519.PublicKey)); err == nil {
			c.Nodes = nil // names can be used again
			err = c.save()
		}
		if err == nil {
			p, done, err = admin.Dial(ctx, addrs, key, c.Genesis)
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%w\nif the nodes have moved, run the command once with %s=HOST:PORT", err, addrsEnvVar)
	}

	if avoided != "" && c.leadsTo(p, avoided) {
		other, hangUp := c.dialPast(ctx, p, addrs, avoided)
		if other == nil {
			return p, done, nil
		}
		done()
		p, done = other, hangUp
	}

	witnesses := slices.DeleteFunc(slices.Clone(addrs), func(addr string) bool { return avoided != "" && c.Nodes[addr] == avoided })
	p, done, revoked, err := t.avoidRevoked(ctx, p, done, witnesses)
	if err != nil {
		return nil, nil, err
	}
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return slices.Contains(revoked, addr) })
	if err := c.refreshAddrs(ctx, p, addrs); err != nil {
		done()
		return nil, nil, err
	}
	return p, done, nil
}

// dialPast tries the addresses after that of p, which leads to the avoided node, and returns nil if none leads to another.
// That node is not always last, because a login of an earlier release has no names, and an address can be reused.
func (c *clusterContext) dialPast(ctx context.Context, p *admin.UserClient, addrs []string, avoided perigee.NodeID) (*admin.UserClient, func()) {
	if c.Nodes == nil {
		c.Nodes = map[string]perigee.NodeID{}
	}
	c.Nodes[p.Addr] = avoided

	for _, addr := range addrs[slices.Index(addrs, p.Addr)+1:] {
		other, hangUp, err := admin.Dial(ctx, []string{addr}, p.Key, c.Genesis)
		if err != nil {
			continue
		}
		if !c.leadsTo(other, avoided) {
			return other, hangUp
		}
		hangUp()
	}
	return nil, nil
}

func (c *clusterContext) withNodeLast(addrs []string, id perigee.NodeID) []string {
	var others, own []string
	for _, addr := range addrs {
		if c.Nodes[addr] == id {
			own = append(own, addr)
		} else {
			others = append(others, addr)
		}
	}
	return append(others, own...)
}

// leadsTo reports whether a connection may end at a node. The certificate alone does not tell, because a compromised
// signer can issue one with any name. c may be nil.
func (c *clusterContext) leadsTo(p *admin.UserClient, id perigee.NodeID) bool {
	return p.Node == id || (c != nil && c.Nodes[p.Addr] == id)
}

// refreshAddrs saves the addresses of the running nodes. dialed has the addresses from which p was chosen, in their order.
//
// The connected node may be compromised. It must be unable to hide the nodes through which it can be revoked, or to put
// an address before theirs. So new addresses go last, and a known one is forgotten only if it does not answer.
func (c *clusterContext) refreshAddrs(ctx context.Context, p *admin.UserClient, dialed []string) error {
	s, err := p.Status(ctx)
	if err != nil {
		return err
	}

	addrs := workingAddrs(ctx, p, dialed, s.Addrs, c.Genesis)
	for _, addr := range s.Addrs {
		if !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}

	names := map[string]perigee.NodeID{p.Addr: p.Node}
	maps.Copy(names, c.Nodes)
	if slices.ContainsFunc(s.Addrs, func(addr string) bool { return names[addr] == "" }) {
		nodes, err := p.Nodes(ctx)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			if addr := n.Addr.String(); names[addr] == "" && n.State == perigee.NodeAlive {
				names[addr] = n.ID
			}
		}
	}
	maps.DeleteFunc(names, func(addr string, _ perigee.NodeID) bool { return !slices.Contains(addrs, addr) })

	if ctx.Err() != nil || (slices.Equal(addrs, c.Addrs) && maps.Equal(names, c.Nodes)) {
		return ctx.Err()
	}

	// Earlier releases saved no names, and a read-only home directory must keep working without them.
	onlyNamesChanged := slices.Equal(addrs, c.Addrs)
	c.Addrs, c.Nodes = addrs, names
	if err := c.save(); err != nil && !onlyNamesChanged {
		return err
	}
	return nil
}

// workingAddrs returns those of the dialed addresses that are listed or that answer.
func workingAddrs(ctx context.Context, p *admin.UserClient, dialed, listed []string, genesis []byte) []string {
	ctx, cancel := context.WithTimeout(ctx, unlistedDialTimeout)
	defer cancel()

	addrs, connected := slices.Clone(dialed), slices.Index(dialed, p.Addr)
	var dials sync.WaitGroup
	for i, addr := range dialed {
		switch {
		case i == connected || slices.Contains(listed, addr):
		case i < connected: // it has just failed
			addrs[i] = ""
		default:
			dials.Go(func() {
				if _, hangUp, err := admin.Dial(ctx, []string{addr}, p.Key, genesis); err != nil {
					addrs[i] = ""
				} else {
					hangUp()
				}
			})
		}
	}
	dials.Wait()
	return slices.DeleteFunc(addrs, func(addr string) bool { return addr == "" })
}
