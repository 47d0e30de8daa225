package reqctx

import (
	"container/list"
	"iter"
)

// Callers lists the requests of an instance that serves several at once, and does not say for which of them it calls. They
// are ordered by FreeSince. R identifies a request, and T is a reading of the owner's clock. The zero value is empty. It is
// not safe for concurrent use.
type Callers[R comparable, T any] struct {
	order  list.List
	places map[R]*list.Element
}

// Caller is a request that may have made a call.
type Caller[R comparable, T any] struct {
	Request   R
	Arrived   T
	FreeSince T // its arrival or its latest reply

	place *list.Element
}

// Add adds a request, unless it is listed already.
func (l *Callers[R, T]) Add(request R, now T) {
	if l.places[request] != nil {
		return
	}
	if l.places == nil {
		l.places = map[R]*list.Element{}
	}

	c := &Caller[R, T]{Request: request, Arrived: now, FreeSince: now}
	c.place = l.order.PushBack(c)
	l.places[request] = c.place
}

// Remove removes a request, if it is listed.
func (l *Callers[R, T]) Remove(request R) {
	if place := l.places[request]; place != nil {
		l.order.Remove(place)
		delete(l.places, request)
	}
}

// Replied records that c got the reply to a call.
func (l *Callers[R, T]) Replied(c *Caller[R, T], now T) {
	c.FreeSince = now
	l.order.MoveToBack(c.place)
}

// LatestFirst yields the requests, beginning with the one that arrived or got a reply last.
func (l *Callers[R, T]) LatestFirst() iter.Seq[*Caller[R, T]] {
	return func(yield func(*Caller[R, T]) bool) {
		for e := l.order.Back(); e != nil; e = e.Prev() {
			if !yield(e.Value.(*Caller[R, T])) {
				return
			}
		}
	}
}
