package objectdb

import (
	"errors"
	"slices"
	"sort"
	"time"
)

func (s *seededRun) injectFault() {
	c := s.cells[s.anyCell()]
	sinceBackup := func(c *testCell) int { return c.saved + s.intN(len(c.history)-c.saved+1) }
	switch fault := s.intN(10); {
	case fault < 2 && s.continuous: // a replica that lags holds up releases like a backup
		s.rewind("forced promotions", sinceBackup, c)
	case fault == 2 && s.continuous:
		s.rewind("restores of the latest backups", sinceBackup, s.cells[:]...)
	case fault < 3:
		s.restoreOneOffBackup()
	case fault == 3:
		s.restoreToTime()
	default:
		s.note("kills", c.key)
		s.kill(c)
		s.sleep(2 * time.Second)
		s.start(c, false)
	}
}

// restoreToTime restores all cells to one time, on which their clocks disagree.
func (s *seededRun) restoreToTime() {
	at := s.forkedAt.Add(time.Duration(s.intN(int(time.Since(s.forkedAt)))))
	s.rewind("restores to a time", func(c *testCell) int {
		end := at.Add(time.Duration(s.intN(1000)) * time.Millisecond)
		return sort.Search(len(c.history), func(i int) bool { return c.history[i].at.After(end) })
	}, s.cells[:]...)
}

// restoreOneOffBackup saves the cells one after the other, and restores them unless a hold has failed.
func (s *seededRun) restoreOneOffBackup() {
	var err error
	id := time.Now().String()
	for _, c := range s.cells {
		err = errors.Join(err, s.at(0).Hold(s.t.Context(), c.key, id, 15*time.Second))
	}
	saved := map[*testCell]int{}
	for i, first := uint16(0), s.anyCell(); i < cellCount && err == nil; i++ {
		s.sleep(6 * time.Second)
		c, unlock := s.cells[(first+i)%cellCount], s.lock()
		saved[c] = len(c.history)
		unlock()
	}
	for _, c := range s.cells {
		err = errors.Join(err, s.at(0).EndHold(s.t.Context(), c.key, id))
	}
	if err == nil {
		s.rewind("restores of one-off backups", func(c *testCell) int { return saved[c] }, s.cells[:]...)
	}
}

// rewind makes some cells lose their latest commands. Each object must then have its last write that any cell has kept, or a
// later one.
func (s *seededRun) rewind(kind string, kept func(*testCell) int, cells ...*testCell) {
	for _, c := range cells {
		s.kill(c)
	}
	unlock := s.lock()
	var details []any
	for _, c := range cells {
		n := kept(c)
		if n < len(c.history) {
			details = append(details, c.key, "loses all from", c.history[n].at.Format("04:05.000"))
		}
		c.fork(n)
		for _, o := range s.objects {
			o.owners[c.key.Cell] = false
		}
	}
	s.note(kind, details...)
	for _, o := range s.objects {
		o.allowed = nil
		for _, w := range slices.Backward(o.writes) {
			o.allowed = append(o.allowed, w.contents)
			if !w.lost {
				break
			}
		}
	}
	s.forkedAt = time.Now()
	for _, c := range s.cells { // no later fault goes back beyond this one
		c.saved = len(c.history)
	}
	unlock()
	for _, c := range cells {
		s.start(c, true)
	}
}
