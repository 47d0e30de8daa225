package dev

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// tailRetryInterval is the delay before `perigee dev` reconnects to a node that was stopped.
const tailRetryInterval = 500 * time.Millisecond

// slowRequestMillis is the duration from which a request gets a second line with its parts.
const slowRequestMillis = 20

// printRequests prints a line for each request until stop is called. It follows each node separately, so that neither a
// stopped node nor a residency rule hides the requests of another one.
func (d *session) printRequests(ctx context.Context, members []*devcluster.Member) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	for _, m := range members {
		all.Go(func() {
			for ctx.Err() == nil {
				_ = m.Client().Tail(ctx, admin.TailQuery{Node: m.ID(), Follow: true}, func(e admin.TailEvent) error { // ends when the node stops
					if e.Request != nil && !isWorkflowInternal(e.Request) {
						fmt.Fprintf(d.Stderr, "%s%s %s %s\n", d.label(e.Request.Function), e.Request.Time.Local().Format(time.TimeOnly), e.Request.ID, display.RequestOutcome(e.Request, false))
						if e.Request.Millis >= slowRequestMillis && len(e.Request.Parts) > 0 {
							fmt.Fprintf(d.Stderr, "         spent: %s\n", display.LargestParts(e.Request.Parts))
						}
					} else if e.Missed > 0 {
						fmt.Fprintf(d.Stderr, "%s: %s not shown\n", e.Node, display.Plural(int(e.Missed), "more request"))
					}
					return nil
				})
				backoff.Sleep(ctx, tailRetryInterval)
			}
		})
	}
	return func() {
		cancel()
		all.Wait()
	}
}

// isWorkflowInternal reports whether a request is a successful event of the objects that implement Workflows.
func isWorkflowInternal(r *admin.Request) bool {
	_, isWorkflow := perigee.WorkflowOfClass(strings.TrimPrefix(r.Path, "/"))
	return isWorkflow && r.IsObjectEvent() && r.Status < http.StatusBadRequest
}
