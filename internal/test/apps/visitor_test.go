package apps

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"
)

// visitor uses an app on one engine as the visitors of a live site do.
type visitor struct {
	client *client
	ports  *strings.Replacer // each engine has its own backends
	heavy  bool              // see app.Heavy
}

// history holds the outcomes of one request in each phase.
type history struct {
	first, repeated outcome
	concurrent      [3]outcome
	afterLeaving    outcome
}

type outcome struct {
	text string
	err  error
}

// exercise sends all requests in order and then again, then several copies of each at once, and a last time after clients have
// left in the middle of each.
func (v *visitor) exercise(requests []request) []history {
	histories := make([]history, len(requests))
	for i, r := range requests {
		histories[i].first = v.outcomeOf(v.client.observe(r))
	}

	// A request that has failed may hang, and would disturb the others.
	working := func(yield func(int, request) bool) {
		for i, r := range requests {
			if histories[i].first.err == nil && !yield(i, r) {
				return
			}
		}
	}
	for i, r := range working {
		histories[i].repeated = v.outcomeOf(v.client.observeOnce(r))
	}

	for i, r := range working {
		var copies sync.WaitGroup
		for n := range histories[i].concurrent {
			copies.Go(func() { histories[i].concurrent[n] = v.outcomeOf(v.client.observeOnce(r)) })
		}
		copies.Wait()
	}

	for i, r := range working {
		began := time.Now()
		v.abandon(r, 2*time.Millisecond)
		v.abandon(r, 20*time.Millisecond)
		histories[i].afterLeaving = v.outcomeOf(v.client.observeOnce(r))
		if v.heavy {
			time.Sleep(time.Since(began)) // the abandoned requests may still run, and no client can see when they end
		}
	}
	return histories
}

func (v *visitor) outcomeOf(text string, err error) outcome {
	return outcome{v.ports.Replace(text), err}
}

// abandon closes the connection shortly after it has sent a request.
func (v *visitor) abandon(r request, after time.Duration) {
	ctx, leave := context.WithCancel(context.Background())
	defer leave()
	trace := &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { time.AfterFunc(after, leave) }}
	_, _ = v.client.observeUntil(httptrace.WithClientTrace(ctx, trace), r) // any outcome is right
}

// differenceTo compares a history in WebAssembly with one on V8, and returns "" if they agree. Once requests have raced or
// were cut off, the stored data may differ, so the app only has to answer.
func (wasm history) differenceTo(v8 history) string {
	switch {
	case wasm.first.err != nil:
		return fmt.Sprint("fails in WebAssembly: ", wasm.first.err)
	case v8.first.err != nil:
		return fmt.Sprint("fails on V8: ", v8.first.err)
	case v8.first.text != wasm.first.text:
		return difference(wasm.first.text, v8.first.text)
	case wasm.repeated.err != nil: // the request cannot be repeated
		return ""
	case v8.repeated.err != nil:
		return fmt.Sprint("fails when it is repeated: ", v8.repeated.err)
	case wasm.repeated.text == wasm.first.text && v8.repeated.text != wasm.first.text:
		return "when it is repeated, " + difference(wasm.first.text, v8.repeated.text)
	}

	if err := serverFailure(v8.concurrent[:]...); err != nil && serverFailure(wasm.concurrent[:]...) == nil {
		return fmt.Sprint("fails beside other requests: ", err)
	}
	if err := serverFailure(v8.afterLeaving); err != nil && serverFailure(wasm.afterLeaving) == nil {
		return fmt.Sprint("fails after a client has left: ", err)
	}
	return ""
}

// serverFailure returns the first error that is a missing response or an unexpected status from 500.
func serverFailure(outcomes ...outcome) error {
	for _, o := range outcomes {
		unexpected, hasResponse := errors.AsType[*unexpectedResponse](o.err)
		if o.err != nil && (!hasResponse || unexpected.status >= http.StatusInternalServerError) {
			return o.err
		}
	}
	return nil
}
