//go:build linux

package main

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

func init() { register("local-reads", measureLocalReads) }

// measureLocalReads reads a counter in Sydney while a client in Frankfurt, where the primary is, adds to it. A read is as
// stale as the time since the first write that it misses was acknowledged. The run is longer than the lifetime of a feed.
func measureLocalReads(ctx context.Context, binary string) error {
	const length, writePause, readPause = 50 * time.Second, 50 * time.Millisecond, 10 * time.Millisecond
	c, err := paths.StartState(ctx, binary, `reads = "local"`, "fra", "ams", "par", "syd")
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Bucket(ctx, "fra", http.MethodPut, "counter", "0"); err != nil {
		return err
	}
	if err := c.AwaitLocalReads(ctx, "syd", "counter"); err != nil {
		return err
	}
	end, written := time.Now().Add(length), make(chan error, 1)
	var acknowledged []time.Time // by the value that the write replaced
	go func() {
		var err error
		for ; err == nil && time.Now().Before(end); time.Sleep(writePause) {
			_, err = c.Bucket(ctx, "fra", http.MethodPost, "counter?add=1", "")
			acknowledged = append(acknowledged, time.Now())
		}
		written <- err
	}()
	type read struct {
		began time.Time
		value int
	}
	var reads []read
	var durations, staleness []time.Duration
	remote := 0
	for ; err == nil && time.Now().Before(end); time.Sleep(readPause) {
		one := read{began: time.Now()}
		var r paths.BucketResponse
		if r, err = c.Bucket(ctx, "syd", http.MethodGet, "counter", ""); err == nil {
			durations = append(durations, time.Since(one.began))
			one.value, err = strconv.Atoi(r.Body)
		}
		reads = append(reads, one)
		if !r.Local || r.RanIn != "syd" {
			remote++
		}
	}
	if err := errors.Join(err, <-written); err != nil {
		return err
	}
	for _, r := range reads {
		var age time.Duration
		if r.value < len(acknowledged) {
			age = max(0, r.began.Sub(acknowledged[r.value]))
		}
		staleness = append(staleness, age)
	}
	oneWay := c.Lab.RTT(c.In["fra"].Node, c.In["syd"].Node) / 2
	printResult("paths_local_read_ms", 1000*stats.Median(durations).Seconds())
	printResult("paths_local_staleness_p99_ms", 1000*(stats.NearestRank(staleness, 0.99)-oneWay).Seconds())
	printCount("paths_local_reads_not_local", remote, len(reads))
	return nil
}
