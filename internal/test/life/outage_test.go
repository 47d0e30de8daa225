//go:build linux

package life

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/lab"
)

const (
	shortOutage = 3 * time.Second
	// outageMargin is how long the additional requests run before and after an outage.
	outageMargin  = 4 * time.Second
	streamSeconds = 12
)

// failoverError matches what the manual allows for calls that a change of the primary interrupts.
var failoverError = regexp.MustCompile(`may or may not have|may have read outdated data|\(retryable\)`)

// cutLinksBriefly drops all packets between a node and its peers.
func (r *run) cutLinksBriefly() {
	r.interruptBriefly(func(m *machine) {
		r.lab.Partition([]*lab.Node{m.Node}, labNodes(r.fleet.except(m)))
		backoff.Sleep(r.ctx, shortOutage)
		r.lab.Heal()
	})
}

// pauseBriefly freezes a node, as the migration of a virtual machine does.
func (r *run) pauseBriefly() {
	r.interruptBriefly(func(m *machine) {
		pid := r.fleet.processOf(m)
		r.must(syscall.Kill(pid, syscall.SIGSTOP))
		backoff.Sleep(r.ctx, shortOutage)
		r.must(syscall.Kill(pid, syscall.SIGCONT))
	})
}

// interruptBriefly applies a fault to the primary last, because a failover excuses some errors.
func (r *run) interruptBriefly(fault func(*machine)) {
	r.checkOutage(r.anyOf(r.fleet.except(r.primary())), fault)
	r.settle()
	r.checkOutage(r.primary(), fault)
}

// checkOutage requires that all requests, streams and WebSockets outlast a fault.
func (r *run) checkOutage(m *machine, fault func(*machine)) {
	r.logf("the victim is %s", m.ID)
	r.fleet.setImpaired(m)
	r.awaitService() // this also reopens the WebSockets that an earlier event has closed
	before, began := r.primaryNumbers(), time.Now()

	for _, u := range r.users {
		r.tasks.Go(func() { u.perform(r.ctx, streamFrom(m)) })
	}
	r.crowd(pay, func() {
		r.sleep(outageMargin)
		fault(m)
		r.sleep(outageMargin)
	})
	r.awaitService() // a WebSocket's end shows in its next message
	requests := r.awaitResponses(r.journal, began, time.Now())

	failed := filter(requests, func(q request) bool { return q.err != nil })
	if !maps.Equal(before, r.primaryNumbers()) {
		r.logf("a primary has changed, and %d of %d requests were interrupted%s", len(failed), len(requests), excerpt(describe(failed)))
		failed = slices.DeleteFunc(failed, func(q request) bool {
			return errors.Is(q.err, errReconnect) || failoverError.MatchString(q.err.Error())
		})
	}
	r.check("outage_errors", len(requests), describe(failed))
}

// primaryNumbers returns a number for each Raft group, which rises even if its primary changes and then returns.
func (r *run) primaryNumbers() map[string]uint64 {
	numbers := map[string]uint64{}
	for name, g := range r.state().Groups() {
		numbers[name] = g.Number
	}
	return numbers
}

// streamFrom reads an event stream from a node's region to its end.
func streamFrom(m *machine) action {
	return action{name: "stream", send: func(ctx context.Context, u *user, _ string) (response, error) {
		resp, err := u.fetch(ctx, club, fmt.Sprintf("/live/%d?perigee-prefer=%s", streamSeconds, m.Region), "")
		return resp, cmp.Or(err, errorIf(strings.Count(resp.body, "data:") != streamSeconds+1, "the stream was %q", resp.body))
	}}
}
