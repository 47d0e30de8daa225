package peercall

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

// Limits for asking all nodes.
const (
	AskTime               = 3 * time.Second // timeout per node
	maxConcurrentRequests = 16
)

// Answer is the result of asking one node.
type Answer[Node, Reply any] struct {
	From  Node
	Reply Reply
	Err   error
}

// Gather calls ask for up to limit nodes at a time, and yields the answers as they arrive. The body of the loop runs on
// the caller's goroutine, so it needs no lock. Leaving the loop cancels the running calls and waits for them.
func Gather[Node, Reply any](ctx context.Context, nodes []Node, limit int, ask func(context.Context, Node) (Reply, error)) iter.Seq[Answer[Node, Reply]] {
	return func(yield func(Answer[Node, Reply]) bool) {
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		answers, started := make(chan Answer[Node, Reply], limit), 0
		for received := range nodes {
			for ; started < min(len(nodes), received+limit); started++ {
				node := nodes[started]
				running.Go(func() {
					reply, err := ask(ctx, node)
					answers <- Answer[Node, Reply]{node, reply, err}
				})
			}
			if !yield(<-answers) {
				return
			}
		}
	}
}

// AskAll is like Gather for members, each of which has AskTime to answer. One that is down is not asked, and its answer
// has the error of Askable.
func AskAll[Reply any](ctx context.Context, members []gossip.Member, ask func(context.Context, *perigee.Peer) (Reply, error)) iter.Seq[Answer[*perigee.Peer, Reply]] {
	return AskAllPatiently(ctx, members, func(ctx context.Context, p *perigee.Peer) (Reply, error) {
		ctx, cancel := context.WithTimeoutCause(ctx, AskTime, fmt.Errorf("no response within %v", AskTime))
		defer cancel()
		reply, err := ask(ctx, p)
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return reply, err
	})
}

// AskAllPatiently is like AskAll, but leaves the timeout to ask.
func AskAllPatiently[Reply any](ctx context.Context, members []gossip.Member, ask func(context.Context, *perigee.Peer) (Reply, error)) iter.Seq[Answer[*perigee.Peer, Reply]] {
	peers := make([]*perigee.Peer, len(members))
	for i, m := range members {
		peers[i] = m.Peer
	}

	return Gather(ctx, peers, maxConcurrentRequests, func(ctx context.Context, p *perigee.Peer) (reply Reply, err error) {
		if err := Askable(p); err != nil {
			return reply, err
		}
		return ask(ctx, p)
	})
}

// Askable returns an error if a node is down and should not be queried.
func Askable(p *perigee.Peer) error {
	if p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect {
		return fmt.Errorf("node is %s", p.State)
	}
	return nil
}

// Select returns the member that a user has named, or all members if only is empty. It fails if the result would be empty.
func Select(members []gossip.Member, only perigee.NodeID) ([]gossip.Member, error) {
	selected := slices.DeleteFunc(slices.Clone(members), func(m gossip.Member) bool { return only != "" && m.ID != only })
	if len(selected) == 0 {
		return nil, fmt.Errorf("there is no node %q: `perigee node ls` lists them", only)
	}
	return selected, nil
}

// suspectTimeout replaces AskTime for a node that has missed its heartbeats, so that commands stay fast after a crash.
const suspectTimeout = time.Second

// LimitIfSuspect shortens the wait for a node that has missed its heartbeats.
func LimitIfSuspect(ctx context.Context, p *perigee.Peer) (context.Context, context.CancelFunc) {
	if p.State == perigee.NodeSuspect {
		return context.WithTimeout(ctx, suspectTimeout)
	}
	return ctx, func() {}
}
