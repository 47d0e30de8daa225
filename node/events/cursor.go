package events

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/state"
)

// cursor records which events of a trigger have been enqueued.
type cursor struct {
	position string
	etag     string // the ETag; empty if no cursor is stored
}

// errConflict means that another node wrote the cursor, which can happen while the primary changes.
var errConflict = errors.New("another node has updated the event cursor")

func (r *Runner) readCursor(ctx context.Context, j eventSubscription) (n cursor, err error) {
	resp, body, err := r.doBucketRequest(ctx, j.function, state.Events, http.MethodGet, j.trigger.QueueName, "", nil, nil)
	if resp != nil && resp.StatusCode == http.StatusNotFound {
		return n, nil
	}
	if err != nil {
		return n, err
	}
	return cursor{string(body), resp.Header.Get("Etag")}, nil
}

func (r *Runner) writeCursor(ctx context.Context, j eventSubscription, was cursor, text string) error {
	h := http.Header{"If-Match": {was.etag}}
	if was.etag == "" {
		h = http.Header{"If-None-Match": {"*"}}
	}
	resp, _, err := r.doBucketRequest(ctx, j.function, state.Events, http.MethodPut, j.trigger.QueueName, "", h, []byte(text))
	if resp != nil && resp.StatusCode == http.StatusPreconditionFailed {
		return errConflict
	}
	return err
}

// migrateCursor carries the cursor of a state trigger over when its queue name has changed, which happens
// when a trigger with the same short queue name (Trigger.Line) is added or removed. A cursor under the unique name is always the
// newer one, because it is deleted when the trigger returns to its short name.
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
		if _, added := r.triggers(j.function).DeployedSince(j.trigger); added && !r.lastOwnedShortQueueName(j) {
			break // the cursor belongs to the other trigger, and may be past this one's first events
		}
		err = r.writeCursor(ctx, unique, atUnique, atShort.position)
	case j == short && atUnique.etag != "":
		if err = r.writeCursor(ctx, short, atShort, atUnique.position); err == nil {
			_, _, err = r.doBucketRequest(ctx, j.function, state.Events, http.MethodDelete, unique.trigger.QueueName, "", nil, nil)
		}
	}
	return err
}

// lastOwnedShortQueueName reports whether the job's trigger was the last one to use its short queue name.
func (r *Runner) lastOwnedShortQueueName(j eventSubscription) bool {
	if fn := r.cfg.View().Desired.Functions[j.function]; fn != nil {
		_, t := triggerset.LastQueueOwner(fn, j.trigger.Line())
		return j.trigger.SameSource(t)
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
