package survive

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/node/control"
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

// recordOutcome records the outcome of a write. If the response was lost, the outcome is unknown and nothing is
// recorded.
func (l *writeLedger) recordOutcome(name string, number uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		l.acked[name], l.rejected[name] = number, nil
		l.ackedCount++
	case rejectedByRestart(err):
		l.rejected[name] = append(l.rejected[name], number)
		l.rejectedCount++
	}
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

// rejectedByRestart reports whether a node rejected a write because it is being upgraded. Admin API errors carry no
// code, so this matches both the current message and the one that released nodes send.
func rejectedByRestart(err error) bool {
	return strings.Contains(err.Error(), control.ErrRestarts.Error()) || strings.Contains(err.Error(), "the node restarts")
}
