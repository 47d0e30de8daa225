package queueformat

import (
	"container/heap"
	"time"
)

// DueQueue is a priority queue of message keys, ordered by due time. The zero value is empty.
type DueQueue struct{ items dueTimeHeap }

type scheduledKey struct {
	due int64 // Unix milliseconds, which take less memory than a time.Time
	key string
}

// Add schedules a key.
func (l *DueQueue) Add(key string, due time.Time) {
	heap.Push(&l.items, scheduledKey{due.UnixMilli(), key})
}

// Len returns the number of scheduled keys.
func (l *DueQueue) Len() int { return len(l.items) }

// Next returns the earliest due time, or the zero time if the queue is empty.
func (l *DueQueue) Next() time.Time {
	if len(l.items) == 0 {
		return time.Time{}
	}
	return time.UnixMilli(l.items[0].due)
}

// Take removes and returns the earliest key if it is due.
func (l *DueQueue) Take(now time.Time) (key string, ok bool) {
	if len(l.items) == 0 || l.items[0].due > now.UnixMilli() {
		return "", false
	}
	return heap.Pop(&l.items).(scheduledKey).key, true
}

// dueTimeHeap implements heap.Interface.
type dueTimeHeap []scheduledKey

func (s dueTimeHeap) Len() int           { return len(s) }
func (s dueTimeHeap) Less(i, j int) bool { return s[i].due < s[j].due }
func (s dueTimeHeap) Swap(i, j int)      { s[i], s[j] = s[j], s[i] }
func (s *dueTimeHeap) Push(x any)        { *s = append(*s, x.(scheduledKey)) }
func (s *dueTimeHeap) Pop() any {
	last := (*s)[len(*s)-1]
	(*s)[len(*s)-1] = scheduledKey{}
	*s = (*s)[:len(*s)-1]
	return last
}
