package survive

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/node/control"
)

// ledger records which writes were acknowledged or rejected. Each write stores an increasing sequence number
// under a name.
type ledger struct {
	mu      sync.Mutex // guards the fields below
	last    uint64
	acked   map[string]uint64   // last acknowledged write per name
	refused map[string][]uint64 // writes rejected since the last acknowledged one
	acks    int
	refuses int
}

func newLedger() *ledger { return &ledger{acked: map[string]uint64{}, refused: map[string][]uint64{}} }

func (l *ledger) next() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	return l.last
}

// recordOutcome records the outcome of a write. If the response was lost, the outcome is unknown and nothing is
// recorded.
func (l *ledger) recordOutcome(name string, number uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		l.acked[name], l.refused[name] = number, nil
		l.acks++
	case rejectedByRestart(err):
		l.refused[name] = append(l.refused[name], number)
		l.refuses++
	}
}

func (l *ledger) count() (acked, refused int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acks, l.refuses
}

// compare describes each stored value that contradicts the ledger.
func (l *ledger) compare(there map[string]uint64) (why []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, number := range l.acked {
		if there[name] < number {
			why = append(why, fmt.Sprintf("%s has write %d, but write %d was acknowledged", name, there[name], number))
		}
	}
	for name, numbers := range l.refused {
		if slices.Contains(numbers, there[name]) {
			why = append(why, fmt.Sprintf("%s has write %d, which was refused", name, there[name]))
		}
	}
	slices.Sort(why)
	return why
}

// adopt resets the ledger to the stored values, so that each loss is counted once.
func (l *ledger) adopt(there map[string]uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name := range l.acked {
		l.acked[name] = there[name]
	}
	clear(l.refused)
}

// rejectedByRestart reports whether a node rejected a write because it is being upgraded. Admin API errors carry no
// code, so this matches both the current message and the one that released nodes send.
func rejectedByRestart(err error) bool {
	return strings.Contains(err.Error(), control.ErrRestarts.Error()) || strings.Contains(err.Error(), "the node restarts")
}
