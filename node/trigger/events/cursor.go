package events

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/kv"
)

// eventCursor records which events of a trigger have been enqueued.
type eventCursor struct {
	position string
	etag     string // the ETag; empty if no cursor is stored
}

// errCursorConflict means that another node wrote the cursor, which can happen while the primary changes.
var errCursorConflict = errors.New("another node has updated the event cursor")

func (r *Runner) readCursor(ctx context.Context, j eventSubscription) (eventCursor, error) {
	value, err := r.bucket(j.function, kv.Events).Get(ctx, j.trigger.QueueName)
	if errors.Is(err, fs.ErrNotExist) {
		return eventCursor{}, nil
	}
	return eventCursor{string(value.Data), value.ETag}, err
}

func (r *Runner) writeCursor(ctx context.Context, j eventSubscription, previous eventCursor, position string) error {
	cursors := r.bucket(j.function, kv.Events)
	_, err := cursors.Put(ctx, j.trigger.QueueName, strings.NewReader(position), kv.PutOptions{IfETag: &previous.etag})
	if errors.Is(err, kv.ErrConflict) {
		return errCursorConflict
	}
	return err
}

// migrateCursor keeps a bucket trigger's position in the change log when the name of its queue changes. A trigger uses
// a short queue name (Trigger.Line) unless another trigger has the same one, so adding or removing a trigger can rename
// the queue. A cursor under the longer, unique name is always the newer one, because it is deleted when the trigger
// returns to its short name.
func (r *Runner) migrateCursor(ctx context.Context, j eventSubscription) error {
	short, unique := j, j
	short.trigger.QueueName, unique.trigger.QueueName = j.trigger.Line(), j.trigger.UniqueQueueName()
	atShort, err := r.readCursor(ctx, short)
	if err != nil {
		return err
	}
	atUnique, err := r.readCursor(ctx, unique)
	switch {
	case err != nil:
	case j == unique && atUnique.etag == "" && atShort.etag != "":
		if _, added := r.cfg.Triggers(j.function).DeployedSince(j.trigger); added && !r.wasLastUserOfQueueName(j) {
			break // the cursor belongs to the other trigger, and may be past this one's first events
		}
		err = r.writeCursor(ctx, unique, atUnique, atShort.position)
	case j == short && atUnique.etag != "":
		if err = r.writeCursor(ctx, short, atShort, atUnique.position); err == nil {
			err = r.bucket(j.function, kv.Events).Delete(ctx, unique.trigger.QueueName)
		}
	}
	return err
}

// wasLastUserOfQueueName reports whether j's trigger was the last to use its short queue name (Trigger.Line), which
// several triggers can have in common.
func (r *Runner) wasLastUserOfQueueName(j eventSubscription) bool {
	if fn := r.cfg.View().Desired.Functions[j.function]; fn != nil {
		_, t := trigger.LastTriggerForQueue(fn, j.trigger.Line())
		return j.trigger.SameEventSource(t)
	}
	return false
}
