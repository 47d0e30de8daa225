package runtime

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// errPreempted ends a request whose memory another function needs, and a trigger's request that the node has denied memory.
var errPreempted = &GuestError{
	Kind:   GuestMemory,
	Limit:  LimitNodeMemory,
	Detail: "ended because the node's memory budget, or this function's share of it, is exhausted",
}

// allowPooled is the argument with which getInstance and Module.Wait may reuse an instance.
const allowPooled = true

// getInstance returns an instance, which is new unless pooled is true. If memory is short, it first drops idle resident
// instances, and then waits for working ones.
func (r *Runtime) getInstance(ctx context.Context, rev *revision, pooled bool) (*sandbox.Instance, error) {
	get := rev.module.New
	if pooled {
		get = rev.module.Get
	}
	for {
		i, err := get()
		if !errors.Is(err, sandbox.ErrMemory) {
			return i, err
		}
		if !r.dropIdleResident(func(s *resident) bool { return s.yieldsTo(rev) }) && !r.dropOversizedResident(rev) {
			return rev.module.Wait(ctx, pooled)
		}
	}
}

// yieldsTo reports whether an idle instance may be dropped for a revision. It loses its variables, so an overloaded function
// must not drop those of its neighbours while they hold little.
func (s *resident) yieldsTo(rev *revision) bool {
	little := int64(s.runtime.config.MemoryBudget) / 8
	return s.rev == rev || rev.module.Reserved() <= little || s.runtime.residents.bytes.Load()-rev.residentBytes.Load() > little
}

// dropOversizedResident ends a revision's least recently used instance if those have grown beyond half of the memory.
// They could otherwise keep its requests out for days.
func (r *Runtime) dropOversizedResident(rev *revision) bool {
	if rev.residentBytes.Load() <= int64(r.config.MemoryBudget)/2 {
		return false
	}
	var oldest *resident
	for _, s := range r.residents.list() {
		if s.rev == rev && (oldest == nil || s.lastEvent.Load() < oldest.lastEvent.Load()) {
			oldest = s
		}
	}
	return oldest != nil && oldest.drop()
}

// lackedNodeMemory reports whether the node's budget has kept the guest's memory from growing.
func (q *invocation) lackedNodeMemory() bool {
	return strings.HasSuffix(q.instance.Denied(), sandbox.ErrMemory.Error())
}

// isTrigger reports whether a queue or a schedule has sent a request. A program takes a shortage of the node for an error of its
// own, which would use up an attempt. So such a request ends with errPreempted instead, and is repeated.
func isTrigger(req *http.Request) bool { return req.Header["Perigee-Trigger"] != nil }

// preempt ends the request and its background work. Any goroutine may call it.
func (q *invocation) preempt() {
	if q.background != nil {
		q.background.end(errPreempted)
	}
	q.abortRequest(errPreempted)
}

// noteShortage is called before the guest learns that the node has denied it memory. A Workflow would record that as its failure,
// so it is ended first.
func (s *resident) noteShortage() {
	s.shortages.Add(1)
	s.runtime.countMemoryRefusal(s.rev)
	if s.object == nil {
		return
	}

	s.object.ShortOfMemory()
	if s.object.Workflow != nil {
		s.kill(mailbox.ErrShortage)
	}
}

// preempt ends the instance and closes its sockets.
func (s *resident) preempt() {
	s.runtime.countMemoryRefusal(s.rev)
	go s.drop()
}
