package sandbox

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"sync"
)

// groupSlack is the room that a lowered limit leaves above the members' size, for their code and their growth.
const groupSlack = 64 << 20

// sharedCgroups holds the control group of each Group that has members. It is the parent of their own control groups.
type sharedCgroups struct {
	mu     sync.Mutex // mu guards the map and its values
	byName map[string]*sharedCgroup
}

type sharedCgroup struct {
	cgroup
	members int
	limit   int64
	guard   *groupGuard // guard is nil if the kernel chooses which member to kill
}

func (g *sharedCgroup) writeLimit(limit int64) error {
	if g.guard != nil {
		return g.guard.setLimit(limit)
	}
	return g.write("memory.max", limit)
}

// join returns the control group for a new member, which must call leave.
func (s *sharedCgroups) join(parent *os.Root, group groupLimit, runtime ociRuntime) (*sharedCgroup, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	name := fmt.Sprintf("perigee-group-%.8x", sha256.Sum256([]byte(group.Name))) // a client must not choose a path
	if g := s.byName[name]; g != nil {
		g.members++
		return g, nil
	}

	if err := parent.MkdirAll(name, 0o755); err != nil {
		return nil, err
	}
	g := &sharedCgroup{cgroup: cgroup{parent: parent, name: name}, members: 1, limit: max(group.Memory, groupSlack)}
	if runtime.hasOwnKernel() {
		g.guard = &groupGuard{group: &g.cgroup}
	}
	if err := cmp.Or(g.write("cgroup.subtree_control", controllers), g.writeLimit(g.limit)); err != nil {
		return nil, errors.Join(err, parent.Remove(name))
	}

	if s.byName == nil {
		s.byName = map[string]*sharedCgroup{}
	}
	s.byName[name] = g
	return g, nil
}

func (s *sharedCgroups) setLimit(g *sharedCgroup, limit int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The members that the node has chosen to stop may still be running, and others would be killed.
	if limit < g.limit {
		limit = min(g.limit, max(limit, g.unreclaimableMemory()+groupSlack))
	}
	if limit == g.limit {
		return nil
	}

	if err := g.writeLimit(limit); err != nil {
		return err
	}
	g.limit = limit
	return nil
}

// leave follows the removal of a member's own control group.
func (s *sharedCgroups) leave(g *sharedCgroup) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	g.members--
	if g.members > 0 {
		return nil
	}
	delete(s.byName, g.name)
	return g.parent.Remove(g.name)
}
