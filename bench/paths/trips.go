//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

func init() { register("trips", measureRoundTrips) }

// workAllowance is added to each floor, which is the time that the network requires.
const workAllowance = 5 * time.Millisecond

// measureRoundTrips compares ordinary requests from Sydney with their floors. Each time is the minimum of several
// requests, except for the call after an idle period.
func measureRoundTrips(ctx context.Context, binary string) error {
	const idlePeriod = 75 * time.Second
	t, err := paths.StartTrips(ctx, binary)
	if err != nil {
		return err
	}
	defer t.Close()
	near := t.Sydney.Gateway()
	defer near.CloseIdleConnections()
	passed := &http.Client{Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return t.Sydney.Dial(ctx, "tcp", netip.AddrPortFrom(t.Sydney.Addr(), 443).String())
		},
	}}
	measure := func(name string, floor time.Duration, c *http.Client, url string, upload int64, n int) error {
		times, errs := paths.Sample(ctx, c, url, upload, n, time.Second)
		if len(errs) > 0 {
			return fmt.Errorf("%s: %w", name, errors.Join(errs...))
		}
		printRatio("paths_"+name+"_vs_floor", slices.Min(times), floor+workAllowance)
		if upload > 0 { // these depend on congestion windows, which the first half of the requests opens
			printRatio("paths_"+name+"_p50_vs_floor", stats.Median(times[n/2:]), floor+workAllowance)
		}
		return nil
	}
	if err := measure("https_origin", paths.OriginRTT, near, "http://near.lab/origin", 0, 4); err != nil {
		return err
	}
	idleSince := time.Now()
	const perKB = 40 * time.Microsecond // at 200 Mbit/s
	err = errors.Join(
		measure("passthrough", 2*paths.SydneyRTT, passed, "https://resident.lab/", 0, 5),
		measure("upload_200kb", paths.SydneyRTT+200*perKB, near, "http://sink.lab/", 200_000, 16),
		measure("upload_1mb", paths.SydneyRTT+1000*perKB, near, "http://sink.lab/", 1_000_000, 16),
		measure("pinned_file", 0, near, "http://pinned.lab/site.css", 0, 5),
		measure("pinned_page", 0, near, "http://pinned.lab/page", 0, 5),
		measure("replay", paths.SydneyRTT, near, "http://both.lab/replay", 0, 4),
	)
	time.Sleep(time.Until(idleSince.Add(idlePeriod)))
	return errors.Join(err, measure("https_origin_after_idle", paths.OriginRTT, near, "http://near.lab/origin", 0, 1))
}
