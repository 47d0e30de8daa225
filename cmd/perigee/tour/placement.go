// Package tour demonstrates placement and failover on a local cluster, and checks each result. It is `perigee dev --tour`.
package tour

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
)

// Placement demonstrates and verifies placement on a running cluster. Of two replicas, the nearest responds. With
// a pin, only the pinned region does. When that region is down, the error names the rule.
func Placement(ctx context.Context, f *devcluster.Cluster, dir string, stdout, stderr io.Writer) error {
	p, archive, err := pipeline.Build(ctx, dir, project.Options{Dev: true}, true, stderr)
	if err != nil {
		return err
	}
	m := p.Manifest
	t := &runner{cluster: f, functionName: m.Name, out: stdout, clients: map[perigee.NodeID]*http.Client{}}
	defer t.close()
	show := display.NewProgress(stderr)
	m.Placement = perigee.Policy{Max: placement.BaseReplicas} // otherwise every region would soon have a replica
	if err := t.deploy(ctx, m, archive, show); err != nil {
		return err
	}
	fmt.Fprintf(stdout, "\n%s with placement.max = 2: two replicas, each request goes to the nearest\n\n", m.Name)
	t.printRequestTable(ctx, "")

	pinned := f.Members()[0]
	m.Placement.Pin = []string{string(pinned.Region())}
	if err := t.deploy(ctx, m, archive, show); err != nil {
		return err
	}
	fmt.Fprintf(stdout, "\n%s with placement.pin = [%q]: runs only there, for all clients\n\n", m.Name, pinned.Region())
	t.printRequestTable(ctx, pinned.Region())

	fmt.Fprintf(stdout, "\n%s (%s) is stopped\n\n", pinned.ID(), pinned.Region())
	if err := pinned.Stop(); err != nil {
		return err
	}
	t.expectUnavailable(ctx, f.Members()[len(f.Members())-1], pinned.Region())

	fmt.Fprintf(stdout, "\n%s is started again\n\n", pinned.ID())
	if err := f.Restart(ctx, pinned); err != nil {
		return err
	}
	if err := f.WaitInSync(ctx); err != nil {
		return err
	}
	t.awaitRecovery(ctx, f.Members()[len(f.Members())-1], pinned.Region())
	if len(t.failures) > 0 {
		return fmt.Errorf("unexpected results:\n  %s", strings.Join(t.failures, "\n  "))
	}
	return nil
}

// runner runs the tour's requests.
type runner struct {
	cluster      *devcluster.Cluster
	functionName string
	out          io.Writer
	clients      map[perigee.NodeID]*http.Client // one in each region, with connections that stay open
	failures     []string                        // failed checks
}

func (t *runner) close() {
	for _, c := range t.clients {
		c.CloseIdleConnections()
	}
}

// response is the outcome of one request.
type response struct {
	status   int
	body     string
	receipt  edgeproxy.Receipt
	duration time.Duration
}

func (t *runner) deploy(ctx context.Context, m *perigee.Manifest, archive *bundle.Archive, show *display.Progress) error {
	if _, s, err := remote.DeployAndWait(ctx, t.cluster.Operator(), admin.DeployOptions{Rollout: placement.RolloutAll}, m, archive, remote.WaitCondition{Timeout: time.Minute}, show); err != nil {
		return err
	} else if !s.Ready() {
		return fmt.Errorf("%s is not warm on its replicas after a minute: %s", m.Name, remote.ReplicaReadiness(s))
	}
	// Wait for the deploy to reach the other gateways.
	return t.cluster.WaitInSync(ctx)
}

// printRequestTable invokes the function over HTTPS from each region and prints a row for each. want is the region where it must
// run, or "" for the nearest replica.
func (t *runner) printRequestTable(ctx context.Context, want perigee.Region) {
	out := display.NewTable("ENTRY", "RAN ON", "START", "TIME", "WHY")
	for _, m := range t.cluster.Members() {
		promise := want
		if promise == "" {
			promise = t.nearestWarmRegion(m)
		}
		t.get(ctx, m) // warm up connections and certificates
		a, err := t.fastestOf(ctx, m, 5)
		if err != nil {
			t.failf("from %s: %v", m.Region(), err)
			out.AddRow(string(m.Region()), "-", "-", "-", err.Error())
			continue
		}
		if a.status != http.StatusOK || a.receipt.Region != promise {
			t.failf("from %s: want 200 from %s, got %d from %s", m.Region(), promise, a.status, a.receipt.Region)
		}
		out.AddRow(string(m.Region()), string(a.receipt.Node), a.receipt.Start, display.Millis(a.duration), a.receipt.Reason)
	}
	if err := out.Write(t.out); err != nil {
		t.failf("print: %v", err)
	}
}

// nearestWarmRegion returns the region of the warm replica with the lowest latency from m.
func (t *runner) nearestWarmRegion(m *devcluster.Member) perigee.Region {
	v := m.View()
	var best perigee.Region
	shortest := time.Hour
	for _, p := range v.Observed.Nodes {
		if p.Revisions[v.Desired.Functions[t.functionName].Live.ID] != perigee.Warm {
			continue
		}
		if d := t.cluster.RoundTripTime(m.Region(), p.Region); d < shortest {
			best, shortest = p.Region, d
		}
	}
	return best
}

func (t *runner) expectUnavailable(ctx context.Context, from *devcluster.Member, pinned perigee.Region) {
	rule := fmt.Sprintf("pin = [%q]", pinned)
	a, err := t.get(ctx, from)
	switch {
	case err != nil:
		t.failf("from %s: %v", from.Region(), err)
		return
	case a.status != http.StatusServiceUnavailable || !strings.Contains(a.body, rule):
		t.failf("from %s: want 503 that names %s, got %d: %s", from.Region(), rule, a.status, a.body)
	}
	status := fmt.Sprintf("%d %s", a.status, http.StatusText(a.status))
	text := strings.TrimSpace(strings.TrimPrefix(a.body, status))
	fmt.Fprintf(t.out, "from %s: %s\n  %s\n", from.Region(), status, strings.ReplaceAll(text, "\n", "\n  "))
}

// awaitRecovery waits until the function responds again.
func (t *runner) awaitRecovery(ctx context.Context, from *devcluster.Member, pinned perigee.Region) {
	for deadline := time.Now().Add(30 * time.Second); ; {
		a, err := t.get(ctx, from)
		if err == nil && a.status == http.StatusOK && a.receipt.Region == pinned {
			fmt.Fprintf(t.out, "from %s: %d, ran on %s\n", from.Region(), a.status, a.receipt.Node)
			return
		}
		if time.Now().After(deadline) || ctx.Err() != nil {
			t.failf("from %s: %s did not recover: %v", from.Region(), pinned, errors.Join(err, ctx.Err()))
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// fastestOf returns the fastest of n requests, which shows network latency without scheduling noise.
func (t *runner) fastestOf(ctx context.Context, m *devcluster.Member, n int) (best response, err error) {
	for i := range n {
		a, err := t.get(ctx, m)
		if err != nil {
			return a, err
		}
		if i == 0 || a.duration < best.duration {
			best = a
		}
	}
	return best, nil
}

func (t *runner) get(ctx context.Context, m *devcluster.Member) (response, error) {
	return t.getPath(ctx, m, "")
}

// getPath requests a path below the function's first route.
func (t *runner) getPath(ctx context.Context, m *devcluster.Member, path string) (a response, err error) {
	fn := m.View().Desired.Functions[t.functionName]
	if fn == nil {
		return a, fmt.Errorf("function %s is not known on %s", t.functionName, m.ID())
	}
	route := fn.Routes(m.View().Desired.Domain)[0]
	client := t.clients[m.ID()]
	if client == nil {
		client = t.cluster.Client(m)
		t.clients[m.ID()] = client
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+route.Host+route.Path+strings.TrimPrefix(path, "/"), nil)
	if err != nil {
		return a, err
	}
	start := time.Now()
	resp, err := client.Do(r)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return a, err
	}
	a = response{status: resp.StatusCode, body: string(b), duration: time.Since(start)}
	a.receipt, err = edgeproxy.ParseReceipt(resp.Header.Get(edgeproxy.ReceiptHeader))
	return a, err
}

func (t *runner) failf(format string, args ...any) {
	t.failures = append(t.failures, fmt.Sprintf(format, args...))
}
