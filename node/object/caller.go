package object

import (
	"context"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/placement/clientregion"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
)

// caller lets the guests of one revision call objects.
type caller struct {
	*messageBudget
	service  *Service
	manifest *perigee.Manifest
}

// For returns the objects that a revision may call, or nil if it declares no class.
func (s *Service) For(m *perigee.Manifest) mailbox.Objects {
	if len(m.Objects) == 0 {
		return nil
	}
	return caller{s.budgetOf(m.Name), s, m}
}

// Namespace implements mailbox.Objects.
func (c caller) Namespace(class string) (string, error) {
	t, err := manifest.FindClass(c.service.cfg.View(), c.manifest, class)
	return t.Namespace, err
}

// LocalizeID implements mailbox.Objects.
func (c caller) LocalizeID(ctx context.Context, class, id string) (string, error) {
	v := c.service.cfg.View()
	t, err := manifest.ResolveObject(v, c.manifest, class, id)
	if err != nil {
		return "", err
	}
	head := callHead{
		namespace: t.Namespace,
		id:        objectdb.ID(t.ID),
		origin:    c.service.locality.Origin(ctx, c.manifest.Name, t.Function),
	}
	cell := c.service.routerOf(t.Function).cellForUniqueID(v, &head)
	return t.ID.InCell(t.Namespace, cell).String(), nil
}

// Find implements mailbox.Objects.
func (c caller) Find(ctx context.Context, stub mailbox.Stub) (mailbox.Opener, error) {
	s, v := c.service, c.service.cfg.View()
	t, err := manifest.ResolveObject(v, c.manifest, stub.Class, stub.ID) // fails unless the class's owner consents
	if err != nil {
		return nil, err
	}

	// A location hint matters only if each object is placed by itself. Other functions have always accepted any hint, so
	// theirs is dropped before the check.
	r := s.routerOf(t.Function)
	if stub.Hint != "" && !r.placesObjects(v) {
		stub.Hint = ""
	}
	if err := locality.CheckHint(stub.Hint); err != nil {
		return nil, err
	}

	// The first object of a jurisdiction needs a function that may keep objects there. A jurisdiction whose empty cell
	// has retired does not count as new.
	if _, exists := r.directoryCell(v, objectdb.ID(t.ID)); !exists { // the jurisdiction has no directory cell yet
		_, existed := group.DormantDirectory(v, t.Function, t.ID.Jurisdiction())
		if err := manifest.CheckNewJurisdiction(v, c.manifest, t); err != nil && !existed {
			return nil, err
		}
	}

	// The call's data passes through this node, so the callee's placement rules must allow it.
	if err := group.Allows(v, t.Function, s.cfg.Self); err != nil {
		return nil, err
	}

	head := callHead{
		namespace: t.Namespace,
		id:        objectdb.ID(t.ID),
		name:      stub.Name,
		hint:      stub.Hint,
		origin:    s.locality.Origin(ctx, c.manifest.Name, t.Function), // the region from which the call counts as traffic
		trace:     tracing.From(ctx),
	}

	// If the caller is an object, this call counts toward the caller's placement.
	locality.CountObjectCall(ctx, func() group.Key { return r.lastCellOf(head.object()) })
	head.client = clientregion.ForCall(ctx, v.Desired, t.Function) // the region to which placement.callers applies

	// The term identifies a call between two objects of one cell. A handover of that cell admits such a call for longer,
	// because it may be waiting for the caller to finish.
	head.callerTerm, _ = ctx.Value(termContextKey{}).(*term) // nil unless the caller is an object

	// An object of another function does not move with the caller's primary. Nor does one with a hint, which ties it to
	// a place even if that is now the primary's. Calls to both count as trips to a fixed region.
	head.trip = trip{roundtrip.From(ctx).BeginObjectCall(), t.Function == c.manifest.Name && stub.Hint == ""}

	spent := timeline.From(ctx)
	return func(first mailbox.Frame, requestID string, from mailbox.Peer) mailbox.Peer {
		head.requestID = requestID
		if spent != nil {
			from = &timedCaller{Peer: from, span: spent.Begin(timeline.Object, stub.Class)}
		}
		return r.open(&head, first, from)
	}, nil
}

// timedCaller ends the span of a call with its first answer, which may be an error of this node.
type timedCaller struct {
	mailbox.Peer
	span     timeline.Span
	answered atomic.Bool
}

// Deliver implements mailbox.Peer.
func (c *timedCaller) Deliver(f mailbox.Frame) {
	if f.Kind != mailbox.FrameAck && !c.answered.Swap(true) {
		c.span.End()
	}
	c.span.Received()
	c.Peer.Deliver(f)
}

// trip counts a call among the round trips of its caller's route. The zero value counts nothing.
type trip struct {
	call roundtrip.ObjectCall
	// withPrimary says that the object moves with the caller's primary, if it is in cell 0.
	withPrimary bool
}

// end takes the first frame from the object, which is in the given cell.
func (t trip) end(v *perigee.View, cell group.Key, f mailbox.Frame) {
	if t.call == (roundtrip.ObjectCall{}) {
		return
	}
	t.call.End(locality.Destination(v, cell, t.withPrimary), f.Kind == mailbox.FrameUpgrade)
}
