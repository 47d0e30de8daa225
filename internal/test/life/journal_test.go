//go:build linux

package life

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// journal records what the users, the payment API and the status monitor have seen. It is safe for concurrent use.
type journal struct {
	mu       sync.Mutex
	requests []request            // in the order in which they began
	replaced map[string]time.Time // by version: from when it must not answer
	charged  map[string]bool      // by request ID
	alarms   []time.Time          // when the status was not healthy
	losses   []period             // in which a restore or a promotion may have lost writes
}

type period struct{ began, ended time.Time }

type request struct {
	period
	response
	id       string
	region   perigee.Region
	action   action
	err      error
	outdated bool // a replaced version answered
}

func (q request) pending() bool { return q.ended.IsZero() }

func failures(requests []request) []request {
	return filter(requests, func(q request) bool { return q.err != nil && !errors.Is(q.err, errReconnect) })
}

func (q request) String() string {
	outcome := "ok " + q.versions
	if q.err != nil {
		outcome = q.err.Error()
	}
	return fmt.Sprintf("%s %s %s from %s, %d ms: %s (%s)", q.began.Format(timeFormat), q.id, inRegion(q.action.name, q.region), q.region, q.ended.Sub(q.began).Milliseconds(), outcome, q.receipt)
}

func describe(requests []request) (lines []string) {
	for _, q := range requests {
		lines = append(lines, q.String())
	}
	return lines
}

// record gives a request its ID, and notes its outcome.
func (j *journal) record(region perigee.Region, a action, send func(id string) (response, error)) {
	j.mu.Lock()
	index := len(j.requests)
	q := request{period: period{began: time.Now()}, id: fmt.Sprint("r", index), region: region, action: a}
	j.requests = append(j.requests, q)
	j.mu.Unlock()

	q.response, q.err = send(q.id)
	q.ended, q.body = time.Now(), ""

	j.mu.Lock()
	defer j.mu.Unlock()
	q.outdated = slices.ContainsFunc(strings.Fields(q.versions), func(version string) bool {
		return !j.replaced[version].IsZero() && q.began.After(j.replaced[version])
	})
	j.requests[index] = q
}

// since returns the requests that began at a time or later.
func (j *journal) since(from time.Time) []request {
	j.mu.Lock()
	defer j.mu.Unlock()
	first, _ := slices.BinarySearchFunc(j.requests, from, func(q request, t time.Time) int { return q.began.Compare(t) })
	return slices.Clone(j.requests[first:])
}

// setReplaced forbids a version for the requests that begin after a time. The zero time allows it again.
func (j *journal) setReplaced(version string, from time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.replaced[version] = from
}

func (j *journal) charge(id string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.charged[id] = true
}

func (j *journal) wasCharged(q request) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.charged[q.id]
}

func (j *journal) alarm() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.alarms = append(j.alarms, time.Now())
}

func (j *journal) alarmTimes() []time.Time {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.alarms)
}

// announceLoss allows the loss of the writes from a time until now.
func (j *journal) announceLoss(from time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.losses = append(j.losses, period{from, time.Now()})
}

func (j *journal) mayBeLost(q request) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.ContainsFunc(j.losses, func(p period) bool { return q.ended.After(p.began) && q.began.Before(p.ended) })
}
