package queue

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/storage/group"
)

const (
	// A queue is behind if at least minBacklog messages wait, and the next one has been due for maxLag.
	maxLag     = time.Minute
	minBacklog = 10
	// minBusyTime gives a consumer time to catch up with old messages, as after a pause of its trigger.
	minBusyTime = 30 * time.Second
	// maxBusyGap is the longest time between two deliveries of a consumer that has a backlog. It reads messages meanwhile.
	maxBusyGap = 2 * time.Second
	// A busy consumer counts its backlog this often, which gives it two counts within maxLag.
	countInterval = 25 * time.Second
	// maxDrainTime is how long a shrinking backlog may still take without being reported.
	maxDrainTime = time.Hour
)

// progress describes the latest request for which a consumer has needed a delivery slot.
type progress struct {
	due       time.Time // of the oldest message that was known to wait
	startedAt time.Time // zero while the request waits
	busySince time.Time
	excluded  int // the stored messages that were being delivered, or were not due

	countedAt        time.Time
	latest, previous int // the counts of the backlog since busySince; 0 until there is one
}

func (p progress) isBusy(now time.Time) bool {
	return !p.busySince.IsZero() && (p.startedAt.IsZero() || now.Sub(p.startedAt) < maxBusyGap)
}

func (p progress) isLate(now time.Time) bool {
	return p.isBusy(now) && now.Sub(p.busySince) >= minBusyTime && now.Sub(p.due) >= maxLag
}

// isDraining prefers to compare two counts, because both include the delivered messages that await their deletion.
func (p progress) isDraining(backlog int, now time.Time) bool {
	switch {
	case now.Sub(p.countedAt) >= maxLag: // a consumer that hangs does not count
		return false
	case p.previous > 0:
		return (p.previous-p.latest)*int(maxDrainTime/countInterval) > p.latest
	}
	return backlog < p.latest
}

// noteWaiting records that a request needs a slot. The caller calls done when that wait has ended.
func (c *consumer) noteWaiting(ctx context.Context, r deliveryRequest) (done func()) {
	now, first := time.Now(), r.messages[0]
	p := progress{due: clustertime.Later(first.Sent, first.Due), busySince: now, countedAt: now, excluded: int(c.inFlight.Load())}
	if next := c.delayedMessages.Next(); next.IsZero() || next.After(now) {
		p.excluded += c.delayedMessages.Len()
	} else if next.Before(p.due) { // new messages overtake a backlog of delayed ones
		p.due = next
	}

	c.mu.Lock()
	last := c.progress[c.queueID]
	c.mu.Unlock()
	if last.isBusy(now) {
		p.busySince, p.countedAt = last.busySince, last.countedAt
		p.latest, p.previous = last.latest, last.previous
	}
	if now.Sub(p.countedAt) >= countInterval {
		ctx, cancel := context.WithTimeout(group.WithLoopProof(ctx), warningCheckTimeout)
		defer cancel()
		p.previous, p.countedAt = p.latest, now
		p.latest = c.messageCountsByQueue(ctx, c.function)[c.queueName] - p.excluded
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress[c.queueID] = p

	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		p.startedAt = time.Now()
		c.progress[c.queueID] = p
	}
}

// backlogWarnings returns a warning for each queue whose consumer does not keep up.
func (r *Runner) backlogWarnings(ctx context.Context) (out []Warning) {
	r.mu.Lock()
	now, queues := time.Now(), maps.Clone(r.progress)
	r.mu.Unlock()

	for j, p := range queues {
		if !p.isLate(now) {
			continue
		}
		stored := r.messageCountsByQueue(ctx, j.function)[j.queueName]
		backlog := stored - p.excluded
		if backlog < minBacklog || p.isDraining(backlog, now) {
			continue
		}
		out = append(out, Warning{j.function, fmt.Sprintf(
			"queue %[2]s of %[1]s is %[3]v behind, and holds %[4]d messages: see how long deliveries take with `perigee tail %[1]s`, and speed them up or raise the trigger's concurrency or batch",
			j.function, j.queueName, now.Sub(p.due).Round(time.Second), stored)})
	}

	slices.SortFunc(out, func(a, b Warning) int { return cmp.Compare(a.Text, b.Text) })
	return out
}
