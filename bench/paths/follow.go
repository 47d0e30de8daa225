//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/node/admin"
)

func init() { register("follow", measureFollowingPrimary) }

// measureFollowingPrimary moves the clients of a counter from Frankfurt to Sydney, and keeps them writing until the
// primary has followed.
func measureFollowingPrimary(ctx context.Context, binary string) error {
	const writers, pause, afterMove = 3, 100 * time.Millisecond, 20 * time.Second
	c, err := paths.StartState(ctx, binary, "", "fra", "ams", "syd", "sin")
	if err != nil {
		return err
	}
	defer c.Close()
	var acknowledged, failed atomic.Int64
	add := func(from perigee.Region) time.Duration {
		began := time.Now()
		if _, err := c.Bucket(ctx, from, http.MethodPost, "counter?add=1", ""); err != nil {
			fmt.Fprintln(os.Stderr, err)
			failed.Add(1)
		} else {
			acknowledged.Add(1)
		}
		return time.Since(began)
	}
	for range 100 {
		add("fra")
		time.Sleep(pause)
	}

	var stop atomic.Bool
	var running sync.WaitGroup
	durations := make([][]time.Duration, writers)
	began := time.Now()
	for i := range writers {
		running.Go(func() {
			for ; !stop.Load(); time.Sleep(pause) {
				durations[i] = append(durations[i], add("syd"))
			}
		})
	}
	err = cluster.Until(ctx, 10*time.Minute, "the primary to move", func() error {
		time.Sleep(time.Second)
		h, err := c.In["syd"].Client.History(ctx, admin.HistoryQuery{Function: paths.StateFunction, Limit: 1})
		if err != nil || len(h.Changes) == 0 || h.Changes[0].Action != admin.ActionStateMove {
			return errors.Join(err, errors.New("the history shows no move"))
		}
		fmt.Fprintln(os.Stderr, h.Changes[0].Description())
		return nil
	})
	took := time.Since(began)
	time.Sleep(afterMove)
	stop.Store(true)
	running.Wait()
	if err != nil {
		return err
	}
	if r, err := c.In["fra"].Client.StateReplication(ctx, paths.StateFunction); err != nil || r.Primary != "syd-1" {
		return errors.Join(err, fmt.Errorf("the state is %v", r))
	}
	r, err := c.Bucket(ctx, "fra", http.MethodGet, "counter", "")
	sum, errSum := strconv.ParseInt(r.Body, 10, 64)
	if err := errors.Join(err, errSum); err != nil {
		return err
	}
	if sum > acknowledged.Load()+failed.Load() {
		return fmt.Errorf("the counter is %d after %d additions", sum, acknowledged.Load()+failed.Load())
	}
	printResult("paths_follow_s", took.Seconds())
	printCount("paths_follow_lost_writes", int(max(0, acknowledged.Load()-sum)), int(acknowledged.Load()))
	printCount("paths_follow_failed_writes", int(failed.Load()), int(acknowledged.Load()+failed.Load()))
	printResult("paths_follow_slowest_write_s", slices.Max(slices.Concat(durations...)).Seconds())
	one := durations[0]
	printRatio("paths_follow_write_vs_before", stats.Median(one[len(one)-20:]), stats.Median(one[len(one)/2:][:20]))
	return nil
}
