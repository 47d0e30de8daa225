//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

var lossPeriod = flag.Duration("loss-period", 25*time.Second, "`duration` of each condition in the rows loss and loss-images")

func init() {
	register("loss", func(ctx context.Context, binary string) error {
		return measureLoss(ctx, binary, "paths_page", paths.PageURL)
	})
	register("loss-images", func(ctx context.Context, binary string) error {
		return measureLoss(ctx, binary, "paths_image", paths.ImageURL)
	})
}

const busyInterval = time.Second / 50

// measureLoss compares a busy gateway with a reverse proxy that uses the same link at the same time.
func measureLoss(ctx context.Context, binary, name, url string) error {
	s, err := paths.StartSite(ctx, paths.Config{Binary: binary, RTT: 100 * time.Millisecond})
	if err != nil {
		return err
	}
	defer s.Close()

	const warmUp = 150
	before := s.Worker.Traffic().SentBytes
	if _, errs := paths.Sample(ctx, s.Forwarded, url, 0, warmUp, busyInterval); len(errs) > 0 {
		return errors.Join(errs...)
	}
	printResult(name+"_link_kb", float64(s.Worker.Traffic().SentBytes-before)/warmUp/1e3)

	requests := max(1, int(*lossPeriod/busyInterval))
	for _, condition := range []struct {
		name  string
		loss  float64
		lasts time.Duration
	}{
		{"_no_loss", 0, *lossPeriod},
		{"_loss_burst", 0.05, 2 * time.Second},
		{"_slight_loss", 0.001, *lossPeriod},
		{"_lossy", 0.01, *lossPeriod},
	} {
		// The proxy gets new, warm connections, because an earlier condition leaves its windows small for a long time.
		s.Direct.CloseIdleConnections()
		if _, errs := paths.Sample(ctx, s.Proxied, url, 0, warmUp, busyInterval); len(errs) > 0 {
			return errors.Join(errs...)
		}

		var all sync.WaitGroup
		var own, reference time.Duration
		var failed int
		s.SetLoss(condition.loss)
		all.Go(func() { own, failed = busyMedian(ctx, s.Forwarded, url, requests) })
		all.Go(func() { reference, _ = busyMedian(ctx, s.Proxied, url, requests) })
		time.Sleep(condition.lasts)
		s.SetLoss(0)
		all.Wait()

		printResult(name+condition.name+"_ms", own.Seconds()*1e3)
		printRatio(name+condition.name+"_vs_tcp", own, reference)
		printCount(name+condition.name+"_failed", failed, requests)
	}
	return ctx.Err()
}

// busyMedian counts a failed request with the time limit of paths.Sample, so that failures cannot improve the median.
func busyMedian(ctx context.Context, c *http.Client, url string, requests int) (median time.Duration, failed int) {
	times, errs := paths.Sample(ctx, c, url, 0, requests, busyInterval)
	return stats.Median(append(times, slices.Repeat([]time.Duration{10 * time.Second}, len(errs))...)), len(errs)
}
