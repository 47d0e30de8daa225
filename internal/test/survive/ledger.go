package survive

import (
	"fmt"
	"slices"
	"sync"
)

// writeLedger records which writes were acknowledged or rejected. Each write stores an increasing sequence number
// under a name.
type writeLedger struct {
	mu            sync.Mutex // guards the fields below
	lastSequence  uint64
	acked         map[string]uint64   // last acknowledged write per name
	rejected      map[string][]uint64 // writes rejected since the last acknowledged one
	ackedCount    int
	rejectedCount int
}

func newWriteLedger() *writeLedger {
	return &writeLedger{acked: map[string]uint64{}, rejected: map[string][]uint64{}}
}

func (l *writeLedger) nextSequence() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastSequence++
	return l.lastSequence
}

// recordAcked records a write that a node acknowledged.
func (l *writeLedger) recordAcked(name string, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked[name], l.rejected[name] = number, nil
	l.ackedCount++
}

// recordRejected records a write that a node rejected during an upgrade, and that must therefore have no effect.
func (l *writeLedger) recordRejected(name string, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rejected[name] = append(l.rejected[name], number)
	l.rejectedCount++
}

func (l *writeLedger) count() (acked, refused int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ackedCount, l.rejectedCount
}

// findContradictions describes each stored value that contradicts the ledger.
func (l *writeLedger) findContradictions(there map[string]uint64) (why []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, number := range l.acked {
		if there[name] < number {
			why = append(why, fmt.Sprintf("%s has write %d, but write %d was acknowledged", name, there[name], number))
		}
	}
	for name, numbers := range l.rejected {
		if slices.Contains(numbers, there[name]) {
			why = append(why, fmt.Sprintf("%s has write %d, which was refused", name, there[name]))
		}
	}
	slices.Sort(why)
	return why
}

// resetTo resets the ledger to the stored values, so that each loss is counted once.
func (l *writeLedger) resetTo(there map[string]uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name := range l.acked {
		l.acked[name] = there[name]
	}
	clear(l.rejected)
}
