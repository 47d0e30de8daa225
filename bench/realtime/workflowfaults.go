//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"
)

// measureWorkflowDeploy counts the steps that run twice because of a deploy.
func (b *bench) measureWorkflowDeploy(ctx context.Context, dir string) error {
	const instances, steps, stepMillis = 40, 60, 400
	return b.withObserver(func(o *observer) error {
		return b.withFlowCluster(ctx, dir, voters, o, func(c *flowCluster) error {
			ids := instanceIDs("deploy", instances)
			if err := c.gateway(0).create(ctx, flowParams{Steps: steps, Pause: stepMillis}, ids...); err != nil {
				return err
			}
			if err := o.awaitStep(ctx, 1, ids...); err != nil {
				return err
			}
			if err := c.deploy(ctx); err != nil {
				return err
			}
			if slices.ContainsFunc(ids, func(id string) bool { return len(o.of(id)) >= steps }) {
				return errors.New("an instance finished before the deploy did: repeat the run on a quieter machine")
			}
			if err := o.awaitStep(ctx, steps-1, ids...); err != nil {
				return err
			}

			repeated := 0
			for _, id := range ids {
				repeated += len(o.of(id)) - steps
			}
			printCount("workflow_deploy_repeated_steps", repeated, instances*steps)
			return nil
		})
	})
}

// eventLedger has the acknowledged events of each acknowledged instance.
type eventLedger struct {
	mu     sync.Mutex
	events map[string][]int
}

// measureWorkflowKills kills the primary while clients of all nodes create instances and send them events.
func (b *bench) measureWorkflowKills(ctx context.Context, dir string) error {
	fmt.Fprintln(os.Stderr, "SEED", b.seed)
	return b.withObserver(func(o *observer) error {
		return b.withFlowCluster(ctx, dir, voters, o, func(c *flowCluster) error {
			ledger := &eventLedger{events: map[string][]int{}}
			running, stop := context.WithCancel(ctx)
			var clients sync.WaitGroup
			for i := range 2 * voters {
				s := c.gateway(i % voters)
				clients.Go(func() { ledger.feedInstances(running, s, fmt.Sprint("client", i)) })
			}

			err := c.killPrimaries(ctx, b.scaled(20), rand.New(rand.NewPCG(b.seed, 0)))
			stop()
			clients.Wait()
			if err != nil {
				return err
			}
			return ledger.check(ctx, c.gateway(0))
		})
	})
}

func (c *flowCluster) killPrimaries(ctx context.Context, kills int, rng *rand.Rand) error {
	const downtime = 5 * time.Second // enough for an election
	for range kills {
		primary, err := c.WaitReplicated(ctx, flowFunction)
		if err := errors.Join(err, sleep(ctx, time.Duration(1000+rng.IntN(2000))*time.Millisecond)); err != nil {
			return err
		}
		c.KillNode(primary)
		if err := errors.Join(sleep(ctx, downtime), c.StartNode(ctx, primary)); err != nil {
			return err
		}
	}
	return nil
}

// feedInstances repeats no call, because calls may fail during a failover.
func (l *eventLedger) feedInstances(ctx context.Context, s flowServer, prefix string) {
	const eventsPerInstance, pause = 20, 100 * time.Millisecond
	for i := 0; sleep(ctx, pause) == nil; i++ {
		id := fmt.Sprint(prefix, "-", i)
		if s.create(ctx, flowParams{Steps: 2, Pause: 50, After: "events"}, id) != nil {
			continue
		}

		var acknowledged []int
		for event := 1; event <= eventsPerInstance && sleep(ctx, pause) == nil; event++ {
			if s.send(ctx, id, event) == nil {
				acknowledged = append(acknowledged, event)
			}
		}
		l.mu.Lock()
		l.events[id] = acknowledged
		l.mu.Unlock()
	}
}

// check ends each instance, and compares its output and its reports with the ledger.
func (l *eventLedger) check(ctx context.Context, s flowServer) error {
	var lostInstances, lostEvents, events, repeated, steps int
	for id, acknowledged := range l.events {
		var received []int
		err := await(ctx, func() error { return s.send(ctx, id, 0) })
		if err == nil {
			received, err = s.awaitStatus(ctx, id, "complete")
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			lostInstances++
		}

		events += len(acknowledged)
		lostEvents += len(slices.DeleteFunc(acknowledged, func(event int) bool { return slices.Contains(received, event) }))

		// A step was finished if a later one has begun.
		latest := 0
		for _, r := range s.observer.of(id) {
			steps++
			if r.step < latest {
				repeated++
			}
			latest = max(latest, r.step)
		}
	}

	printCount("workflow_kill_lost_instances", lostInstances, len(l.events))
	printCount("workflow_kill_lost_events", lostEvents, events)
	printCount("workflow_kill_repeated_finished_steps", repeated, steps)
	if lostInstances+lostEvents+repeated > 0 {
		return errors.New("a Workflow broke its guarantees")
	}
	return nil
}
