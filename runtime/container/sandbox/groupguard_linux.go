package sandbox

import (
	"errors"
	"slices"
	"sync"
	"time"
)

const groupCheckInterval = 100 * time.Millisecond

// groupGuard kills the largest member of a Group that has reached its limit under gVisor. The kernel would kill an
// arbitrary one: it compares the memory that processes have mapped, and gVisor leaves most of a program's memory unmapped.
type groupGuard struct {
	group *cgroup

	mu       sync.Mutex // mu guards the fields below
	limit    int64
	members  []*cgroup
	watching bool
}

// setLimit also makes the kernel slow the members down above the limit, so that they cannot grow far between two checks.
// If they do, the kernel kills one of them to protect the machine.
func (g *groupGuard) setLimit(limit int64) error {
	g.mu.Lock()
	g.limit = limit
	g.mu.Unlock()

	// The margin is for memory that the guard does not count. Without it, the members could stall just below the limit.
	margin := max(limit/16, groupSlack/2)
	return errors.Join(g.group.write("memory.high", limit+margin), g.group.write("memory.max", limit+3*margin))
}

// add may be called on a nil receiver.
func (g *groupGuard) add(member *cgroup) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()

	g.members = append(g.members, member)
	if !g.watching {
		g.watching = true
		go g.watch()
	}
}

// remove must precede the removal of the member's control group. It may be called on a nil receiver.
func (g *groupGuard) remove(member *cgroup) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members = slices.DeleteFunc(g.members, func(m *cgroup) bool { return m == member })
}

// watch returns when the group has no members.
func (g *groupGuard) watch() {
	for range time.Tick(groupCheckInterval) {
		g.mu.Lock()
		if len(g.members) == 0 {
			g.watching = false
			g.mu.Unlock()
			return
		}
		g.enforceLocked()
		g.mu.Unlock()
	}
}

func (g *groupGuard) enforceLocked() {
	if g.group.unreclaimableMemory() <= g.limit {
		return
	}

	// The group's size also includes members that have been killed or removed, and are about to free their memory.
	var largest *cgroup
	var largestSize, total int64
	for _, member := range g.members {
		if member.ranOutOfMemory() {
			continue
		}
		size := member.unreclaimableMemory()
		total += size
		if size > largestSize {
			largest, largestSize = member, size
		}
	}

	if total <= g.limit {
		return
	}

	largest.killedByGuard.Store(true) // the exit may be reported before the write returns
	if err := largest.write("cgroup.kill", 1); err != nil {
		largest.killedByGuard.Store(false)
		reportProblem(err)
	}
}
