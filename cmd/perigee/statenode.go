package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// stateClient connects to a node through which a function's data may pass. On a node's own machine it stays with that
// node, which refuses the request if the machine is outside the function's residency.
func (t *clusterTarget) stateClient(ctx context.Context, function string) (*admin.UserClient, error) {
	p, err := t.adminClient(ctx)
	if err != nil || !p.Remote() {
		return p, err
	}
	return t.allowedNode(ctx, p, function)
}

// stateManager is like stateClient for commands that transfer no data, which may therefore run on any machine.
func (t *clusterTarget) stateManager(ctx context.Context, function string) (*admin.UserClient, error) {
	p, err := t.adminClient(ctx)
	if err != nil || p.Key == nil {
		return p, err
	}
	return t.allowedNode(ctx, p, withoutCell(function))
}

// loadState describes the stores of a function, or of all functions for "". An unknown function is an error.
func (t *clusterTarget) loadState(ctx context.Context, function string) (admin.State, error) {
	p, err := t.adminClient(ctx)
	if err != nil {
		return admin.State{}, err
	}
	s, err := p.State(ctx, function)
	if err == nil && function != "" && len(s.Primaries) == 0 && !s.Deleted {
		_, _, err = p.Function(ctx, function)
	}
	return s, err
}

// maxRedials limits how long a command searches for a node when a firewall blocks all of them.
const maxRedials = 3

func (t *clusterTarget) allowedNode(ctx context.Context, p *admin.UserClient, function string) (*admin.UserClient, error) {
	nodes, err := p.StateNodes(ctx, function)
	if err != nil || len(nodes) == 0 {
		return p, err // if no allowed node is up, the node's refusal names the rule
	}
	return t.viaAny(ctx, p, function, nodes)
}

// viaAny connects to the first of a function's nodes that is reachable.
func (t *clusterTarget) viaAny(ctx context.Context, p *admin.UserClient, function string, nodes []perigee.NodeID) (*admin.UserClient, error) {
	errs := []error{fmt.Errorf("cannot reach a node that may handle the state of %s", function)}
	for _, id := range nodes[:min(len(nodes), maxRedials)] {
		via, err := t.via(ctx, p, id)
		if err == nil {
			return via, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// via connects to a specific node until the command ends.
func (t *clusterTarget) via(ctx context.Context, p *admin.UserClient, id perigee.NodeID) (*admin.UserClient, error) {
	via, hangUp, err := p.Via(ctx, id)
	if err != nil {
		return nil, err
	}
	first := t.closeConn
	t.closeConn = func() { hangUp(); first() }
	return via, nil
}
