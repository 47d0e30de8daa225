package replicastats

import (
	"slices"
	"time"
)

// A trial needs results, and if requests hang, those take until the timeout. A busy route would send hundreds of requests
// after them. A Class therefore watches a sample of the requests that it has moved. While many of these are overdue or
// fail, it sends only one at a time, and the others fall back to the nearest region. That needs no proof, because they
// would run there anyway without the move.

const (
	minOverdue    = time.Second
	watchInterval = minOverdue / 8 // a short pause of the gateway cannot delay all watched requests
	maxWatched    = 64

	// The requests fall back if badToFallBack of the latest watchedToJudge results were bad.
	watchedToJudge = 8
	badToFallBack  = 4
)

// watchedRequest is a request to the current region.
type watchedRequest struct {
	sample
	sentAt time.Time
	done   bool
}

// watch takes a choice of the current region, and returns it or its fallback.
func (c *Class) watch(choice Choice, options []Option, now time.Time) Choice {
	if !choice.Moved {
		return choice
	}
	if i := c.fallbackOfNext(options, now); i >= 0 {
		return Choice{Index: i}
	}
	if c.isWatchDue(now) {
		choice.watched = &watchedRequest{sentAt: now}
		c.watched = append(c.watched[max(0, len(c.watched)+1-maxWatched):], choice.watched)
	}
	return choice
}

// fallbackOfNext is like fallback, but returns -1 if the next request is to test the current region.
func (c *Class) fallbackOfNext(options []Option, now time.Time) int {
	if i := c.fallback(options, now); i >= 0 && (!c.isWatchDue(now) || c.awaitsWatched(now)) {
		return i
	}
	return -1
}

func (c *Class) isWatchDue(now time.Time) bool {
	return len(c.watched) == 0 || now.Sub(c.watched[len(c.watched)-1].sentAt) >= watchInterval
}

func (c *Class) awaitsWatched(now time.Time) bool {
	return slices.ContainsFunc(c.watched, func(w *watchedRequest) bool { return !w.done && now.Sub(w.sentAt) < maxResultWait })
}

// fallback returns the index of the nearest option if the watched requests do badly, and otherwise -1. A result is bad if
// it is unusual both there and in the current region. A fault that affects all regions therefore soon stops counting.
func (c *Class) fallback(options []Option, now time.Time) int {
	if len(c.watched) < badToFallBack || c.current == c.nearest {
		return -1
	}

	// usual leaves out the latest results if they may be the start of a change, and all includes them.
	own, nearest := c.current.record.usual.summary, c.nearest.record.all()
	if f := c.current.fault; f != nil {
		own = f.before // compare with the results from before the fault
	}

	judged, bad := 0, 0
	for _, w := range slices.Backward(c.watched) {
		s := w.sample
		if !w.done {
			s.millis = float32(millis(now.Sub(w.sentAt)))
		}
		if s.status == NotFound { // scanners get this status in every region, so it is no sign of a fault
			s.status = Answered
		}

		failedOrLate := s.status != Answered || float64(s.millis) > millis(minOverdue)
		switch {
		case failedOrLate && own.isUnusual(s) && nearest.isUnusual(s):
			bad++
		case !w.done: // it may still turn out either way
			continue
		}
		judged++
		if judged == watchedToJudge {
			break
		}
	}

	if bad < badToFallBack {
		return -1
	}

	// The nearest region is no refuge if its statuses are clearly worse than the usual ones here.
	if worse, _ := nearest.evidenceOfWorseMix(own); worse >= strongEvidence {
		return -1
	}

	// This is -1 too if no node in the nearest region is ready.
	return readyIn(options, c.nearest)
}

// unwatch drops a request whose result says nothing about its region.
func (c *Class) unwatch(w *watchedRequest) {
	if i := slices.Index(c.watched, w); i >= 0 {
		c.watched = slices.Delete(c.watched, i, i+1)
	}
}
