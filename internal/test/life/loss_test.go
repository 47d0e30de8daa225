//go:build linux

package life

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	busyInterval  = time.Second / 50 // between the pages of a busy site
	burstSize     = 40               // simultaneous writes
	burstInterval = 10 * time.Second
	// stalledPage is far above a few retransmissions, and below the time of a page that waits for a collapsed window.
	stalledPage = 2 * time.Second
)

var (
	largePage = read(club, "/archive")

	congestedLink = lab.LinkConfig{
		Loss:      0.01,
		Bursts:    lab.LossBursts{Every: 25 * time.Second, Length: 2 * time.Second, Loss: 0.05},
		Jitter:    2 * time.Millisecond,
		Bandwidth: 200e6,
	}
	failingLink = lab.LinkConfig{Loss: 0.1}
)

// losePackets first congests a node's links while the site is busy, which must fail no request. Then the links get so bad
// that requests may fail.
func (r *run) losePackets() {
	m := r.impair()
	setLinks := func(c lab.LinkConfig) {
		for _, peer := range r.fleet.except(m) {
			r.lab.Link(m.Node, peer.Node, c)
		}
	}

	setLinks(congestedLink)
	began := time.Now()
	r.keepBusy(r.userBehindLinksOf(m), faultTime)
	r.checkBusyRequests(filter(r.journal.since(began), func(q request) bool { return !q.pending() }))

	setLinks(failingLink)
	r.sleep(faultTime)
	setLinks(lab.LinkConfig{})
}

// userBehindLinksOf returns a user whose requests cross a link of m on their way to the data, if there is one.
func (r *run) userBehindLinksOf(m *machine) *user {
	primary := r.primary()
	for _, u := range r.users {
		entersElsewhere := u.Region != primary.Region && len(r.fleet.in(u.Region)) > 0
		if entersElsewhere && (m == primary || m.Region == u.Region) {
			return u
		}
	}
	return r.users[0]
}

// keepBusy sends large pages and bursts of writes for a while, and waits for their responses.
func (r *run) keepBusy(u *user, d time.Duration) {
	ctx, cancel := context.WithTimeout(r.ctx, d)
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()

	running.Go(func() { u.browse(ctx, r.ctx, busyInterval, []action{largePage}, 0) })
	for backoff.Sleep(ctx, burstInterval) {
		for range burstSize {
			running.Go(func() { u.perform(r.ctx, write("orders")) })
		}
	}
}

func (r *run) checkBusyRequests(requests []request) {
	r.check("lossy_errors", len(requests), describe(failures(requests)))

	var times []time.Duration
	for _, q := range requests {
		if q.action.name == largePage.name {
			times = append(times, q.ended.Sub(q.began))
		}
	}
	median := stats.Median(times)
	r.results.keepMax("lossy_page_ms", float64(median.Milliseconds()))
	r.checkOnce("stalled_links", errorIf(median > allowing(stalledPage), "the median page took %v", median))
}
