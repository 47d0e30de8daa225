package pagedb

import (
	"cmp"
	"slices"
	"time"
)

// contentionWindow is how long a database is reported after a writer has waited for its lock in vain.
const contentionWindow = 5 * time.Minute

// Contention describes a database whose writers have recently waited for the write lock in vain.
type Contention struct {
	Function, Database string
	Timeouts           int
	Last               time.Time
}

// Contended returns the contended databases, ordered by name.
func (s *Set) Contended(now time.Time) (list []Contention) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, d := range s.databases {
		d.mu.Lock()
		if now.Sub(d.lastLockTimeout) < contentionWindow {
			list = append(list, Contention{key.group.Name(), key.name, d.lockTimeouts, d.lastLockTimeout})
		}
		d.mu.Unlock()
	}
	slices.SortFunc(list, func(a, b Contention) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Database, b.Database))
	})
	return list
}

func (d *database) countLockTimeout(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.lastLockTimeout) >= contentionWindow {
		d.lockTimeouts = 0
	}
	d.lockTimeouts, d.lastLockTimeout = d.lockTimeouts+1, now
}
