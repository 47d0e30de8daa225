package worker

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
)

// writingObjects makes local reads see what a Durable Object has written to its function's stores. The object writes outside
// its caller's context, so each call counts as a write at an unknown position.
type writingObjects struct {
	mailbox.Objects
	manifest *perigee.Manifest
}

// withObjectWrites returns nil if objects is nil.
func withObjectWrites(m *perigee.Manifest, objects mailbox.Objects) mailbox.Objects {
	if objects == nil {
		return nil
	}
	return writingObjects{objects, m}
}

type objectWritesKey struct{}

// expectObjectWrites marks a request with an unsafe method. If other requests counted too, an object that limits their rate
// would turn all local reads off.
func expectObjectWrites(ctx context.Context) context.Context {
	return context.WithValue(ctx, objectWritesKey{}, true)
}

// Find implements mailbox.Objects.
func (o writingObjects) Find(ctx context.Context, stub mailbox.Stub) (mailbox.Opener, error) {
	open, err := o.Objects.Find(ctx, stub)
	if err != nil || ctx.Value(objectWritesKey{}) == nil {
		return open, err
	}
	owner := cmp.Or(o.manifest.Objects[stub.Class].Function, o.manifest.Name)
	noteWrite := func() { group.NoteWrite(ctx, owner, bookmark.Unknown) }
	noteWrite() // the response may leave before the object answers
	return func(first mailbox.Frame, requestID string, from mailbox.Peer) mailbox.Peer {
		return open(first, requestID, &writingCaller{Peer: from, noteWrite: noteWrite})
	}, nil
}

// writingCaller notes the write again when the answer begins and ends, because a read at the primary supersedes the note.
type writingCaller struct {
	mailbox.Peer
	noteWrite func()
	answered  atomic.Bool
}

// Deliver implements mailbox.Peer.
func (c *writingCaller) Deliver(f mailbox.Frame) {
	if (f.Kind != mailbox.FrameAck && !c.answered.Swap(true)) || f.Ends() {
		c.noteWrite()
	}
	c.Peer.Deliver(f)
}
