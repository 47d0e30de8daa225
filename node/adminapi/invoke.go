package adminapi

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/node/trigger/cron"
	"github.com/perigee-edge/perigee/node/trigger/events"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// Invocations sends a user's request or a sample trigger to a function.
type Invocations struct {
	*Member

	Rollouts *worker.Rollouts
	Serve    func(w http.ResponseWriter, r *http.Request, target edgeproxy.Target, path string) (overloaded bool)
}

// serveInvoke sends a request through this node's gateway as if a client had requested the function's first route.
func (api *Invocations) serveInvoke(w http.ResponseWriter, r *http.Request) {
	escaped, path, found := strings.Cut(strings.TrimPrefix(r.URL.EscapedPath(), admin.InvokePath), "/")
	name, err := url.PathUnescape(escaped)
	if err != nil || !found {
		WriteError(w, http.StatusBadRequest, fmt.Errorf("invoke: invalid request path: expected %s<function>/<path>", admin.InvokePath))
		return
	}
	if kind := r.Header.Get(edgeproxy.HeaderTrigger); kind != "" {
		if err := api.Access.ForRequest(r)(name); err != nil {
			WriteError(w, httpStatusForError(err), err)
			return
		}
		if err := api.Access.CheckResidency(name); err != nil {
			WriteError(w, http.StatusForbidden, err)
			return
		}
		if kind == perigee.TriggerCron {
			r = cron.Trigger(r, name, "now", time.Now())
		} else if r, err = api.sampleTriggerRequest(r, name, "/"+path); err != nil {
			WriteError(w, http.StatusNotFound, err)
			return
		}
	}
	api.Serve(w, r, edgeproxy.Target{Function: name, Authorized: api.Access.ForRequest(r)(name) == nil}, "/"+path)
}

// sampleTriggerRequest turns r into a sample request of the function's trigger at path. The headers and body of r override
// those of the sample.
func (api *Invocations) sampleTriggerRequest(r *http.Request, function, path string) (*http.Request, error) {
	fn := api.View().Desired.Functions[function]
	if fn == nil {
		return nil, fmt.Errorf("unknown function %q: `perigee ls` lists the deployed functions", function)
	}
	var paths []string
	if plain, err := url.PathUnescape(path); err == nil {
		path = plain
	}
	fn = api.Rollouts.Of(api.View(), fn).Function(fn)
	for _, t := range trigger.FromManifest(&fn.Live.Manifest) {
		if t.Where() != path {
			paths = append(paths, t.Where())
			continue
		}
		if t.Cron != "" {
			return cron.Trigger(r, function, "now", time.Now()), nil
		}
		return sampleMessageRequest(r, fn, t)
	}
	return nil, fmt.Errorf("%s has no trigger at %s: its trigger paths are %q", function, path, paths)
}

// sampleMessageRequest turns r into the delivery of a sample message, in the format that the trigger uses.
func sampleMessageRequest(r *http.Request, fn *perigee.Function, t trigger.Trigger) (*http.Request, error) {
	sample, err := events.Sample(fn, &t.Trigger, time.Now())
	if err != nil {
		return nil, err
	}
	m := &queueformat.Message{ID: sample.ID, Header: sample.Header, Sent: time.Now(), Body: sample.Body}
	maps.Copy(m.Header, r.Header)
	if r.ContentLength != 0 {
		if m.Body, err = io.ReadAll(http.MaxBytesReader(nil, r.Body, queueformat.MaxMessage)); err != nil {
			return nil, fmt.Errorf("read the message (at most %d bytes): %w", queueformat.MaxMessage, err)
		}
	}
	header, body := m.Event(fn.Name, t.QueueName), m.Body
	maps.Copy(header, r.Header)
	if t.Batch > 0 && r.Header.Get("Content-Type") != queueformat.BatchType {
		header = http.Header{"Content-Type": {queueformat.BatchType}}
		if body, err = queueformat.Batch(fn.Name, t.QueueName, []*queueformat.Message{m}); err != nil {
			return nil, err
		}
	}
	r = r.Clone(perigee.WithTrigger(r.Context(), t.Kind()))
	r.Header, r.Body, r.ContentLength = header, io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return r, nil
}
