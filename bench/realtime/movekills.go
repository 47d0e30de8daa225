//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	movesFunction = "moves"
	movesDir      = "bench/realtime/testdata/moves"
)

// clusterRegions are the regions of the nodes of a survive.Cluster.
var clusterRegions = [voters]string{"fra", "wdc", "syd"}

// measureMoveKills kills the source, the destination or the third node while an object moves.
func (b *bench) measureMoveKills(ctx context.Context, dir string) error {
	var r killResults
	err := b.runKills(ctx, dir, &r, (*killRun).runMoves)
	printCount("move_kill_lost", r.lost, r.writes)
	printCount("move_kill_duplicates", r.duplicates, r.writes)
	printCount("move_kill_stale", r.stale, r.reads+r.writes)
	printCount("move_kill_reordered", r.reordered, r.orderedCalls)
	printCount("move_kill_missed_alarms", r.missedAlarms, len(r.failovers))
	printQuantiles("move_kill_recovery", r.failovers)
	return err
}

// deployMoves deploys the program in movesDir, and returns its gateways.
func deployMoves(ctx context.Context, c *survive.Cluster) (gateways [voters]server, err error) {
	app, err := filepath.Abs(movesDir)
	if err != nil {
		return gateways, err
	}
	if err := serve.Run(c.Command(ctx, "deploy", app, "--timeout", "10m")); err != nil {
		return gateways, err
	}
	for i := range gateways {
		url, host := c.Gateway(i, movesFunction)
		gateways[i] = server{addr: strings.TrimPrefix(url, "http://"), host: host}
	}
	_, err = c.WaitReplicated(ctx, movesFunction)
	return gateways, err
}

func (k *killRun) runMoves(ctx context.Context, kills int) (err error) {
	if k.gateways, err = deployMoves(ctx, k.cluster); err != nil {
		return err
	}
	if _, err := k.gateways[0].awaitCall(ctx, "numbers", "write"); err != nil {
		return err
	}
	for to := range voters { // creates the groups
		if err := await(ctx, func() error { return k.move(ctx, 0, to) }); err != nil {
			return err
		}
	}
	for range kills {
		if err := k.killDuringMove(ctx); err != nil {
			return err
		}
	}
	reordered, errReordered := k.gateways[0].awaitCall(ctx, "numbers", "reordered")
	calls, errCalls := k.gateways[0].awaitCall(ctx, "numbers", "steps")
	r := k.results
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reordered, r.orderedCalls = r.reordered+reordered, r.orderedCalls+calls
	return errors.Join(errReordered, errCalls)
}

// move asks one node to move the object to another, and waits for the result.
func (k *killRun) move(ctx context.Context, via, to int) error {
	return k.cluster.MoveObject(ctx, via, movesFunction, "Ledger", "numbers", clusterRegions[to])
}

// startMoves moves the object from node to node without a pause, and signals each success.
func (k *killRun) startMoves(ctx context.Context, via int) (moved <-chan struct{}, stop func()) {
	running, cancel := context.WithCancel(ctx)
	signal, rng := make(chan struct{}, 1), rand.New(rand.NewPCG(k.rng.Uint64(), 0))
	var mover sync.WaitGroup
	mover.Go(func() {
		for to := 0; running.Err() == nil; to = (to + 1 + rng.IntN(voters-1)) % voters {
			if err := k.move(ctx, via, to); err != nil {
				_ = sleep(running, callPause)
			} else if len(signal) == 0 {
				signal <- struct{}{}
			}
		}
	})
	return signal, func() { cancel(); mover.Wait() }
}

func (k *killRun) killDuringMove(ctx context.Context) error {
	if err := k.cluster.WaitCellsReplicated(ctx, movesFunction); err != nil {
		return err
	}
	victim := k.rng.IntN(voters)
	survivor := (victim + 1 + k.rng.IntN(voters-1)) % voters
	stopClients := k.startClients(ctx, "read", "write", "burst")
	defer stopClients()
	moved, stopMoves := k.startMoves(ctx, survivor)
	defer stopMoves()
	for range 2 { // The first may have found the object in place.
		select {
		case <-moved:
		case <-time.After(2 * time.Minute):
			return fmt.Errorf("the object does not move: %w", k.move(ctx, survivor, victim))
		}
	}
	if err := k.killAndCheck(ctx, victim, k.gateways[survivor], "numbers"); err != nil {
		return err
	}
	stopClients()
	return k.cluster.StartNode(ctx, victim)
}
