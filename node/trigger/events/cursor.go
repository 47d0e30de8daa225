package events

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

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

func (r *Runner) readCursor(ctx context.Context, j eventSubscription) (n eventCursor, err error) {
	resp, body, err := r.doBucketRequest(ctx, j.function, kv.Events, http.MethodGet, j.trigger.QueueName, "", nil, nil)
	if resp != nil && resp.StatusCode == http.StatusNotFound {
		return n, nil
	}
	if err != nil {
		return n, err
	}
	return eventCursor{string(body), resp.Header.Get("Etag")}, nil
}

func (r *Runner) writeCursor(ctx context.Context, j eventSubscription, previous eventCursor, position string) error {
	h := http.Header{"If-Match": {previous.etag}}
	if previous.etag == "" {
		h = http.Header{"If-None-Match": {"*"}}
	}
	resp, _, err := r.doBucketRequest(ctx, j.function, kv.Events, http.MethodPut, j.trigger.QueueName, "", h, []byte(position))
	if resp != nil && resp.StatusCode == http.StatusPreconditionFailed {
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
		if _, added := r.triggers(j.function).DeployedSince(j.trigger); added && !r.wasLastUserOfQueueName(j) {
			break // the cursor belongs to the other trigger, and may be past this one's first events
		}
		err = r.writeCursor(ctx, unique, atUnique, atShort.position)
	case j == short && atUnique.etag != "":
		if err = r.writeCursor(ctx, short, atShort, atUnique.position); err == nil {
			_, _, err = r.doBucketRequest(ctx, j.function, kv.Events, http.MethodDelete, unique.trigger.QueueName, "", nil, nil)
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

// doBucketRequest sends a bucket request and reads the response. It also returns the response if its status is an
// error.
func (r *Runner) doBucketRequest(ctx context.Context, function, bucket, method, key, query string, h http.Header, body []byte) (*http.Response, []byte, error) {
	in, err := http.NewRequestWithContext(ctx, method, "http://bucket/", bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	in.URL.Path, in.URL.RawQuery = "/"+key, query
	for name, values := range h {
		in.Header[name] = values
	}
	resp, _ := r.cfg.State(function, bucket, in) // the response describes the error
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(answer))
	}
	return resp, answer, err
}
