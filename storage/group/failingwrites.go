package group

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A function may catch the error of a write and still answer 200, so its responses do not show that data is being lost. Each
// node therefore keeps the latest outcomes of its writes to the stores that have had a failure.

const (
	recentWrites    = 16 // the bits of writeHistory.outcomes
	minFailedWrites = 3
	// minFailureSpan exceeds the time in which one failover can fail writes.
	minFailureSpan = 10 * time.Second
	// failureMemory is how long a history outlasts its last failure. It is reported only for refusalMemory.
	failureMemory = 3 * time.Minute

	maxWriteHistories = 1000
	maxCauseBytes     = 400
)

// StoreName identifies a store for its owner.
type StoreName struct {
	Function string
	Kind     string // such as "blob store"
	Name     string // "" for all stores of the kind
}

// FailingStore is a store to which at least half of this node's recent writes have failed.
type FailingStore struct {
	StoreName
	Failed, Writes int
	Cause          string // the last error, which may quote a key
	Since          time.Time
}

// WriteOutcomes finds the failing stores. The zero value is ready to use, and its methods are safe for concurrent use.
type WriteOutcomes struct {
	hasHistories atomic.Bool // spares successful writes the lock

	mu        sync.Mutex // guards histories and their fields
	histories map[StoreName]*writeHistory
}

// writeHistory begins with a failed write.
type writeHistory struct {
	outcomes    uint16 // a set bit is a failure; the lowest is the latest write
	writes      int
	first, last time.Time // failures
	cause       string
}

// WriteOutcomes returns the outcomes of this node's writes.
func (s *Service) WriteOutcomes() *WriteOutcomes { return &s.writeOutcomes }

// Record takes the result of a write after its last attempt. Callers omit the errors that an app expects or has caused, such as
// a failed condition.
func (o *WriteOutcomes) Record(ctx context.Context, store StoreName, err error) {
	if err == nil && !o.hasHistories.Load() {
		return
	}
	if err != nil && errors.Is(ctx.Err(), context.Canceled) { // the client has left
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	now, h := time.Now(), o.histories[store]
	if err != nil && (h == nil || h.hasEnded(now)) {
		h = o.beginLocked(store, now)
	}
	if h == nil {
		return
	}

	h.outcomes, h.writes = h.outcomes<<1, min(h.writes+1, recentWrites)
	if err != nil {
		cause := err.Error()
		h.outcomes |= 1
		h.last, h.cause = now, strings.ToValidUTF8(cause[:min(len(cause), maxCauseBytes)], "")
	} else if h.hasEnded(now) {
		o.expireLocked(now)
	}
}

func (h *writeHistory) hasEnded(now time.Time) bool {
	return h.outcomes == 0 || now.Sub(h.last) > failureMemory
}

// beginLocked returns nil if there are too many histories.
func (o *WriteOutcomes) beginLocked(store StoreName, now time.Time) *writeHistory {
	o.expireLocked(now)
	if len(o.histories) >= maxWriteHistories {
		return nil
	}

	if o.histories == nil {
		o.histories = map[StoreName]*writeHistory{}
	}
	o.histories[store] = &writeHistory{first: now}
	o.hasHistories.Store(true)
	return o.histories[store]
}

func (o *WriteOutcomes) expireLocked(now time.Time) {
	maps.DeleteFunc(o.histories, func(_ StoreName, h *writeHistory) bool { return h.hasEnded(now) })
	o.hasHistories.Store(len(o.histories) > 0)
}

// Failing returns the failing stores in alphabetical order.
func (o *WriteOutcomes) Failing(now time.Time) (all []FailingStore) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expireLocked(now)

	for store, h := range o.histories {
		failed := bits.OnesCount16(h.outcomes)
		isFrequent := failed >= minFailedWrites && 2*failed >= h.writes
		isLasting := h.last.Sub(h.first) >= minFailureSpan && now.Sub(h.last) < refusalMemory
		if isFrequent && isLasting {
			all = append(all, FailingStore{StoreName: store, Failed: failed, Writes: h.writes, Cause: h.cause, Since: h.first})
		}
	}

	slices.SortFunc(all, func(a, b FailingStore) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return all
}
