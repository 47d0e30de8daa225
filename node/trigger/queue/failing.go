package queue

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/queueformat"
)

// A consumer that always fails has no backlog, and takes hours to produce a dead letter. Its failures can also be a small
// share of the function's requests, so they need a warning of their own.

const (
	minFailedDeliveries = 5
	// minFailureSpan exceeds the time of a failover or a deploy.
	minFailureSpan = 30 * time.Second
	// failureMemory is how long a streak outlasts its last failure.
	failureMemory = 5 * time.Minute
)

// failureStreak counts the failed deliveries since a queue's last successful one. It omits the messages that have used up an
// attempt, because keepsFailing judges them.
type failureStreak struct {
	count       int
	first, last time.Time
}

// hasFailed judges a consumer's response. One that asks for a later delivery has not failed. A bare 503 has: it is what a
// consumer returns while its database is down, and it produces no dead letter for a week.
func hasFailed(status int, retryAfter time.Duration) bool {
	postponed := retryAfter > 0 || status == http.StatusTooManyRequests
	return status/100 != 2 && !postponed
}

// keepsFailing reports whether a message that has just failed again has done so for minFailureSpan. A message stores no time
// of its first attempt, so the earlier ones are assumed to have taken as long as this one.
func keepsFailing(earlierTries int, took time.Duration) bool {
	var span time.Duration
	for try := 1; try <= earlierTries && span < minFailureSpan; try++ {
		span += queueformat.Pause(try) + took
	}
	return span >= minFailureSpan
}

// noteResponse extends or ends the queue's streak.
func (c *consumer) noteResponse(r deliveryRequest, status int, retryAfter time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case status/100 == 2:
		delete(c.failureStreaks, c.queueID)
	case hasFailed(status, retryAfter) && r.messages[0].Tries == 0:
		now, s := time.Now(), c.failureStreaks[c.queueID]
		if now.Sub(s.last) > failureMemory {
			s = failureStreak{first: now}
		}
		s.count, s.last = s.count+1, now
		c.failureStreaks[c.queueID] = s
	}
}

// failureWarnings returns a warning for each queue whose deliveries all fail.
func (r *Runner) failureWarnings() (out []Warning) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for j, s := range r.failureStreaks {
		isLasting := s.last.Sub(s.first) >= minFailureSpan && time.Since(s.last) <= failureMemory
		if isLasting && s.count >= minFailedDeliveries {
			out = append(out, Warning{j.function, fmt.Sprintf(
				"the last %[3]d deliveries from queue %[2]s of %[1]s have failed: see why with `perigee tail %[1]s --status 3xx,4xx,error --method POST --no-follow`",
				j.function, j.queueName, s.count)})
		}
	}

	slices.SortFunc(out, func(a, b Warning) int { return cmp.Compare(a.Text, b.Text) })
	return out
}
