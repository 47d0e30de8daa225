package tour

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	pagePath, checkoutPath = "/", "/checkout"
	checkoutReads          = 5

	// minDistance is the round-trip time from the clients to the primary below which there is nothing to show.
	minDistance = 20 * time.Millisecond

	// The clients send enough requests to count as a spike, which the autoscaler answers within seconds.
	clientsPerPath = 4
	clientPause    = 100 * time.Millisecond

	// settledCheckouts is how many checkouts run beside the data, so that the first one's cold start does not set their median.
	settledCheckouts = 12
)

// counterModule is the code of CounterFunction. Its checkout reads the counter several times, and its page does not.
func counterModule() string {
	return string(wasmtest.CallingHandler("GET http://visits.state.internal/total", checkoutReads))
}

// Routes calls two routes of the counter's function from the region that is farthest from its primary. It verifies that
// the page runs beside the clients, while the checkout moves to the data. It does nothing unless Failover has run.
func Routes(ctx context.Context, f *devcluster.Cluster, out io.Writer) error {
	primary := counterPrimary(f)
	if primary == nil {
		return nil
	}
	away := func(m *devcluster.Member) time.Duration { return f.RoundTripTime(m.Region(), primary.Region()) }
	from := slices.MaxFunc(f.Members(), func(a, b *devcluster.Member) int { return int(away(a) - away(b)) })
	if away(from) < minDistance {
		return nil
	}
	fmt.Fprintf(out, "\nclients in %s, no placement rules: %s needs no data, and %s reads the counter in %s %d times\n\n",
		from.Region(), pagePath, checkoutPath, primary.Region(), checkoutReads)
	t := &runner{
		cluster:      f,
		functionName: CounterFunction,
		out:          out,
		clients:      map[perigee.NodeID]*http.Client{from.ID(): f.Client(from)},
	}
	defer t.close()
	if err := t.awaitRoutes(ctx, from); err != nil {
		return err
	}
	routes, err := from.Client().Routes(ctx, CounterFunction)
	if err != nil {
		return err
	}
	for _, r := range routes.Routes {
		if strings.Contains(r.Route, checkoutPath) && r.From == from.Region() {
			fmt.Fprintf(out, "its round trips alone predict %s for %s\n", display.MillisRounded(r.Time), checkoutPath)
		}
	}
	fmt.Fprintf(out, "\nperigee explain placement %s\n\n", CounterFunction)
	return display.Routes(out, routes.Routes)
}

func counterPrimary(f *devcluster.Cluster) *devcluster.Member {
	if claims := f.Members()[0].View().Desired.Primaries[CounterFunction]; len(claims) > 0 {
		return f.Member(claims[0].Node)
	}
	return nil
}

// awaitRoutes sends requests to both routes until each runs where it is fastest. It prints the first response of a
// route, the first from where it belongs, which may include a cold start, and the median of the checkouts there.
func (t *runner) awaitRoutes(ctx context.Context, from *devcluster.Member) error {
	ctx, cancel := context.WithTimeout(ctx, 2*stepTimeout)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	type result struct {
		response
		path string
		err  error
	}
	results := make(chan result)
	for _, path := range slices.Repeat([]string{pagePath, checkoutPath}, clientsPerPath) {
		clients.Go(func() {
			for {
				a, err := t.getPath(ctx, from, path)
				select {
				case results <- result{a, path, err}:
					time.Sleep(clientPause)
				case <-ctx.Done():
					return
				}
			}
		})
	}
	began, seen, settled := time.Now(), map[string]bool{}, map[string]bool{}
	var last result
	var checkouts []time.Duration
	for !settled[pagePath] || len(checkouts) < settledCheckouts {
		select {
		case last = <-results:
		case <-ctx.Done():
			return fmt.Errorf("the routes did not settle: the last request for %s got status %d from %q: %w", last.path, last.status, last.receipt.Node, errors.Join(ctx.Err(), last.err))
		}
		if last.err != nil || last.status != http.StatusOK {
			continue
		}
		right := last.receipt.Region == from.Region()
		// On a very slow machine, the primary may have followed the clients by now.
		if data := counterPrimary(t.cluster).Region(); last.path == checkoutPath && data != from.Region() {
			right = last.receipt.Region == data && last.receipt.Reason == string(placement.ReasonNearData)
		}
		if right && last.path == checkoutPath {
			checkouts = append(checkouts, last.duration)
		}
		if !seen[last.path] || (right && !settled[last.path]) {
			fmt.Fprintf(t.out, "after %2.0f s: %-9s ran on %s in %s (%s)\n", time.Since(began).Seconds(), last.path, last.receipt.Node, display.MillisRounded(last.duration), last.receipt.Reason)
		}
		seen[last.path], settled[last.path] = true, settled[last.path] || right
	}
	slices.Sort(checkouts)
	fmt.Fprintf(t.out, "the clients measure a median of %s for %s there\n", display.MillisRounded(checkouts[len(checkouts)/2]), checkoutPath)
	return nil
}
