//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// writer is a function that writes 1 MB per request, at twice the rate that three nodes can store.
type writer struct{ kind, manifest string }

func writeRows() (rows []row) {
	for _, w := range []writer{
		{"bucket", `state.values.size = "1GiB"`},
		{"blob", `blob.files.binding = "FILES"`},
		{"sql", `sql.main.binding = "DB"`},
		{"object", `objects.Busy.bindings = ["BUSY"]`},
	} {
		rows = append(rows, row{name: "write-" + w.kind, languages: onlyJavaScript, nodes: 3, measure: w.measure})
	}
	return rows
}

func (w writer) measure(ctx context.Context, s *site) error {
	if err := s.deploy(ctx, "writer", w.manifest); err != nil {
		return err
	}
	l := load{function: "writer", path: "/write?to=" + w.kind}
	capacity, err := s.capacity(ctx, l)
	if err != nil {
		return err
	}
	s.print("capacity_per_s", capacity)

	l.rate, l.count = 1000, int(2*capacity)
	s.printErrors("burst_errors", s.offer(ctx, l))

	l.rate = 2 * capacity
	l.count = int(l.rate * 2 * s.duration.Seconds()) // long enough to exceed what counts as a burst
	began := time.Now()
	o := s.offer(ctx, l)
	s.print("goodput_per_s", float64(len(o.times))/time.Since(began).Seconds())
	var refused, unknown outcome
	for _, err := range o.errors {
		if isDefiniteRefusal(err) {
			refused.errors = append(refused.errors, err)
		} else {
			unknown.errors = append(unknown.errors, err)
		}
	}
	s.print("offered", float64(l.count))
	s.printErrors("refused", refused)
	s.printErrors("unknown", unknown)
	return nil
}

// capacity returns the requests per second that a few clients achieve if each waits for its responses.
func (s *site) capacity(ctx context.Context, l load) (float64, error) {
	var clients sync.WaitGroup
	var succeeded atomic.Int64
	began := time.Now()
	for i := range 3 * s.nodes {
		clients.Go(func() {
			for time.Since(began) < s.duration/2 && ctx.Err() == nil {
				if _, err := s.get(ctx, i%s.nodes, l.function, l.path); err == nil {
					succeeded.Add(1)
				}
			}
		})
	}
	clients.Wait()
	capacity := float64(succeeded.Load()) / time.Since(began).Seconds()
	if _, err := s.get(ctx, 0, l.function, l.path); err != nil {
		return 0, fmt.Errorf("a single request fails: %w", err)
	}
	return capacity, nil
}

// isDefiniteRefusal reports whether an error says that the write had no effect.
func isDefiniteRefusal(err error) bool {
	text := err.Error()
	return strings.Contains(text, "nothing was written") || strings.Contains(text, "database is locked") || strings.Contains(text, "the call has not run")
}
