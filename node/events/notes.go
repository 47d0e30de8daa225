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

// note is what a function's state says of the events of a trigger that were told.
type note struct {
	text string
	tag  string // its version; "" = there is none
}

// errOther says that another node has noted something, which is home now or was a moment ago.
var errOther = errors.New("another node tells these events, too")

func (r *Runner) read(ctx context.Context, j job) (n note, err error) {
	resp, body, err := r.ask(ctx, j.function, state.Events, http.MethodGet, j.trigger.QueueName, "", nil, nil)
	if resp != nil && resp.StatusCode == http.StatusNotFound {
		return n, nil
	}
	if err != nil {
		return n, err
	}
	return note{string(body), resp.Header.Get("Etag")}, nil
}

func (r *Runner) write(ctx context.Context, j job, was note, text string) error {
	h := http.Header{"If-Match": {was.tag}}
	if was.tag == "" {
		h = http.Header{"If-None-Match": {"*"}}
	}
	resp, _, err := r.ask(ctx, j.function, state.Events, http.MethodPut, j.trigger.QueueName, "", h, []byte(text))
	if resp != nil && resp.StatusCode == http.StatusPreconditionFailed {
		return errOther
	}
	return err
}

// migrateCursor carries the cursor of a state trigger over when its queue name has changed, which happens
// when a trigger with the same Line is added or removed. A cursor under the unique name is always the
// newer one, because it is deleted when the trigger returns to its short name.
func (r *Runner) migrateCursor(ctx context.Context, j job) error {
	short, unique := j, j
	short.trigger.QueueName, unique.trigger.QueueName = j.trigger.Line(), j.trigger.UniqueQueueName()
	atShort, err := r.read(ctx, short)
	if err != nil {
		return err
	}
	atUnique, err := r.read(ctx, unique)
	switch {
	case err != nil:
	case j == unique && atUnique.tag == "" && atShort.tag != "":
		if _, added := r.triggers(j.function).Since(j.trigger); added && !r.hadShortName(j) {
			break // the cursor belongs to the other trigger, and may be past this one's first events
		}
		err = r.write(ctx, unique, atUnique, atShort.text)
	case j == short && atUnique.tag != "":
		if err = r.write(ctx, short, atShort, atUnique.text); err == nil {
			_, _, err = r.ask(ctx, j.function, state.Events, http.MethodDelete, unique.trigger.QueueName, "", nil, nil)
		}
	}
	return err
}

// hadShortName reports whether the job's trigger was the last one whose queue was named after its Line.
func (r *Runner) hadShortName(j job) bool {
	if fn := r.cfg.View().Desired.Functions[j.function]; fn != nil {
		_, t := triggerset.LastOwner(fn, j.trigger.Line())
		return j.trigger.SameSource(t)
	}
	return false
}

// ask sends a request about a bucket. With an error there may be a response, which was read.
func (r *Runner) ask(ctx context.Context, function, bucket, method, key, query string, h http.Header, body []byte) (*http.Response, []byte, error) {
	in, err := http.NewRequestWithContext(ctx, method, "http://bucket/", bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	in.URL.Path, in.URL.RawQuery = "/"+key, query
	for name, values := range h {
		in.Header[name] = values
	}
	resp, _ := r.cfg.State(function, bucket, in) // the response tells the error
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(answer))
	}
	return resp, answer, err
}
