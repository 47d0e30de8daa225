package routing

import (
	"container/heap"
	"time"
)

// clock is an event queue in simulated time.
type clock struct {
	now          time.Duration // since the start
	lastEventSeq int
	events       eventQueue
}

// event is a scheduled action. Simultaneous events run in the order in which they were scheduled.
type event struct {
	at  time.Duration
	seq int
	do  func()
}

// after schedules a function to run after d.
func (c *clock) after(d time.Duration, do func()) {
	c.lastEventSeq++
	heap.Push(&c.events, event{c.now + d, c.lastEventSeq, do})
}

// run processes events up to the given time.
func (c *clock) run(until time.Duration) {
	for len(c.events) > 0 && c.events[0].at < until {
		e := heap.Pop(&c.events).(event)
		c.now = e.at
		e.do()
	}
	c.now = until
}

// time returns the simulated time as a time.Time.
func (c *clock) time() time.Time { return time.Unix(0, 0).Add(c.now) }

type eventQueue []event

func (q eventQueue) Len() int { return len(q) }
func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].seq < q[j].seq)
}
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(x any)   { *q = append(*q, x.(event)) }
func (q *eventQueue) Pop() any {
	old := *q
	e := old[len(old)-1]
	*q = old[:len(old)-1]
	return e
}
