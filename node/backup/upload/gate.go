package upload

import (
	"math"

	"github.com/perigee-edge/perigee/storage/group"
)

// BackedUp returns the highest index in the log of a group that all of its destinations have. This node must lead the group.
// Without a destination, the result is math.MaxUint64.
//
// Each cell has its own stream, and any of them may be behind. A cell therefore keeps the copy of an object that has left it
// until this index covers the move in the other cells.
func (s *Service) BackedUp(key group.Key) uint64 {
	v, index := s.cfg.View(), uint64(math.MaxUint64)
	for _, b := range s.enabled() { // not the running ones, which lag behind after a start
		if _, ok := allows(v, key.String(), b); !ok {
			continue
		}
		u := s.uploaderOf(b.Service, key)
		if u == nil || u.replica != s.cfg.Groups.CellReplica(v, key) || u.audit.awaitsRepair() {
			return 0
		}
		index = min(index, u.saved.Load())
	}
	return index
}

func (s *Service) uploaderOf(service string, key group.Key) *groupUploader {
	s.mu.Lock()
	d := s.destinations[service]
	s.mu.Unlock()
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.groups[key.String()]
}
