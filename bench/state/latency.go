//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// measureLatency sends one put at a time to the primary of three nodes with simulated distances.
func (b *bench) measureLatency(ctx context.Context, dir string) error {
	return b.measureWrites(ctx, dir, "state_put", manifest, func(c client, i int) error { return c.put(ctx, function, strconv.Itoa(i)) })
}

func (b *bench) measureWrites(ctx context.Context, dir, prefix, manifest string, write func(c client, i int) error) error {
	const primary, nearest, farthest perigee.Region = "fra", "mad", "wdc"
	c, err := devcluster.Start(ctx, devcluster.Config{
		Dir:     dir,
		Regions: []perigee.Region{primary, nearest, farthest},
		Admit:   []string{b.program, "admit"},
		Logger:  slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Deploy(ctx, fmt.Sprintf("name = %q\nwasm = 'f.wasm'\n%s", function, manifest), string(wasmtest.Answer("ok"))); err != nil {
		return err
	}
	first := c.Members()[0]
	client := newClient(first.Dir)
	if err := await(ctx, func() error {
		if r, err := client.StateReplication(ctx, function); r == nil || r.Changing || r.Guarantee != perigee.GuaranteeMajority || r.Primary != first.ID() {
			return fmt.Errorf("%s is not the primary of three voters: %v, %w", first.ID(), r, err)
		}
		return nil
	}); err != nil {
		return err
	}
	took, err := timeEach(b.scaled(500), func(i int) error { return write(client, i) })
	if err != nil {
		return err
	}
	roundTrip := c.RoundTripTime(primary, nearest)
	printFigure(prefix+"_round_trip_ms", milliseconds(roundTrip))
	printFigure(prefix+"_beyond_round_trip_p50_ms", milliseconds(stats.Median(took)-roundTrip))
	printFigure(prefix+"_beyond_round_trip_p99_ms", milliseconds(stats.NearestRank(took, 0.99)-roundTrip))
	return nil
}
