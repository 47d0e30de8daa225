package worker

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
)

// fencedObjects keeps a request that has outlasted a restore away from the restored Durable Objects.
type fencedObjects struct {
	mailbox.Objects
	groups *group.Service
	rev    *perigee.Revision
}

// objectsOf returns the objects that a revision may call, or nil.
func (bs *bindings) objectsOf(rev *perigee.Revision) mailbox.Objects {
	objects := bs.cfg.Objects(&rev.Manifest)
	if objects == nil {
		return nil
	}
	return fencedObjects{objects, bs.cfg.Groups, rev}
}

// Find implements mailbox.Objects.
func (o fencedObjects) Find(ctx context.Context, stub mailbox.Stub) (mailbox.Opener, error) {
	if err := o.groups.CheckFence(ctx, o.rev); err != nil {
		return nil, err
	}
	return o.Objects.Find(ctx, stub)
}
