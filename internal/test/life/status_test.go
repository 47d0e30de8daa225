//go:build linux

package life

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	reportTarget   = 30 * time.Second // failures may last this long while the status is healthy
	statusInterval = 3 * time.Second
	failureGap     = 12 * time.Second // failures that are at most two rounds of actions apart belong together
)

// monitor notes when the status is not healthy, or not available.
func (r *run) monitor() {
	for backoff.Sleep(r.ctx, statusInterval) {
		if s, err := r.status(); err != nil || s.Verdict != admin.VerdictHealthy {
			r.journal.alarm()
		}
	}
}

func (r *run) status() (admin.Status, error) {
	ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
	defer cancel()
	return r.fleet.console().Client.ClusterStatus(ctx)
}

// unreportedFailures describes each series of failures that lasted for reportTarget without an alarm.
func unreportedFailures(requests []request, alarms []time.Time) (series []string) {
	var first, last time.Time
	for _, q := range failures(requests) {
		alarmed := slices.ContainsFunc(alarms, func(t time.Time) bool { return t.After(last) && !t.After(q.began) })
		if alarmed || q.began.Sub(last) > failureGap {
			first = q.began
		}
		if q.began.Sub(first) >= reportTarget && last.Sub(first) < reportTarget {
			series = append(series, fmt.Sprintf("from %s until %s", first.Format(timeFormat), q))
		}
		last = q.began
	}
	return series
}

func TestOnlyLastingFailuresWithoutAlarmAreUnreported(t *testing.T) {
	for name, c := range map[string]struct {
		failures, alarms []int64
		want             int
	}{
		"lasting":          {[]int64{0, 10, 20, 30, 40}, nil, 1},
		"brief":            {[]int64{0, 10, 20, 29}, nil, 0},
		"separate":         {[]int64{0, 10, 30, 40}, nil, 0},
		"reported":         {[]int64{0, 10, 20, 30, 40}, []int64{15}, 0},
		"healthy too soon": {[]int64{0, 10, 20, 30, 40}, []int64{5}, 1},
	} {
		var requests []request
		var alarms []time.Time
		for _, second := range c.failures {
			requests = append(requests, request{period: period{began: time.Unix(second, 0)}, err: io.EOF})
		}
		for _, second := range c.alarms {
			alarms = append(alarms, time.Unix(second, 0))
		}
		if got := unreportedFailures(requests, alarms); len(got) != c.want {
			t.Errorf("%s: got %q, want %d", name, got, c.want)
		}
	}
}

func (r *run) state() (s admin.State) {
	r.await("the list of stores", func() (err error) {
		s, err = r.fleet.console().Client.State(r.ctx, club)
		return err
	})
	return s
}

// layout names the nodes, and the leader of each Raft group.
func (r *run) layout() string {
	var words []string
	for _, m := range r.fleet.members() {
		words = append(words, string(m.ID))
	}
	groups := r.state().Groups()
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		words = append(words, name+"="+string(groups[name].Node))
	}
	return strings.Join(words, " ")
}
