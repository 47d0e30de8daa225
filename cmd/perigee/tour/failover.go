package tour

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/kv"
)

const (
	CounterFunction = "tour-counter" // the function that owns the counter's bucket
	pollInterval    = 100 * time.Millisecond
	stepTimeout     = time.Minute // for each step that waits for the cluster
)

// Failover counts in a bucket, kills the primary's node, and verifies that the count continues without a gap or a
// repeat. It then restarts the node. Automatic failover needs three nodes, so it does nothing on a smaller cluster.
func Failover(ctx context.Context, f *devcluster.Cluster, out io.Writer) error {
	if len(f.Members()) < 3 {
		return nil
	}
	if err := f.Deploy(ctx, fmt.Sprintf("name = %q\nwasm = \"f.wasm\"\n[state.visits]\n", CounterFunction), counterModule()); err != nil {
		return err
	}
	r, err := awaitThreeReplicas(ctx, f)
	if err != nil {
		return err
	}
	primary := f.Member(r.Primary)
	via := slices.DeleteFunc(slices.Clone(f.Members()), func(m *devcluster.Member) bool { return m == primary })[0]
	fmt.Fprintf(out, "\na counter in a bucket: %s\n\n", r)
	if err := countVisits(ctx, via, 1, 3, out); err != nil {
		return err
	}

	fmt.Fprintf(out, "\n%s, the primary, is killed\n\n", primary.ID())
	if err := primary.Kill(); err != nil {
		return err
	}
	if err := countVisits(ctx, via, 4, 6, out); err != nil {
		return err
	}

	fmt.Fprintf(out, "\n%s is started again and catches up\n\n", primary.ID())
	if err := f.Restart(ctx, primary); err != nil {
		return err
	}
	if err := f.WaitInSync(ctx); err != nil {
		return err
	}
	if _, err := awaitThreeReplicas(ctx, f); err != nil {
		return err
	}
	return countVisits(ctx, primary, 7, 7, out)
}

// awaitThreeReplicas waits until the counter has three voters that are up to date.
func awaitThreeReplicas(ctx context.Context, f *devcluster.Cluster) (*perigee.Replication, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for {
		r, err := f.Operator().StateReplication(ctx, CounterFunction)
		if r != nil && r.Guarantee == perigee.GuaranteeMajority && !r.Changing && !slices.ContainsFunc(r.Replicas, func(c perigee.Replica) bool { return !c.Current }) {
			return r, nil
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return nil, fmt.Errorf("wait for three replicas of the counter: %w", errors.Join(ctx.Err(), err))
		}
	}
}

// countVisits increments the counter through a node, with the request that a function would send. It expects the
// results first to last.
func countVisits(ctx context.Context, via *devcluster.Member, first, last int, out io.Writer) error {
	for want := first; want <= last; want++ {
		start := time.Now()
		got, err := kv.Via(via.Client(), CounterFunction, "visits").Add(ctx, "total", 1)
		if err != nil {
			return fmt.Errorf("increment the counter: %w", err)
		}
		took := time.Since(start)
		if got != int64(want) {
			return fmt.Errorf("the counter is %d, expected %d", got, want)
		}
		primary := ""
		if r, _ := via.Client().StateReplication(ctx, CounterFunction); r != nil { // only for display
			primary = ", primary " + string(r.Primary)
		}
		fmt.Fprintf(out, "from %s: count %d in %s%s\n", via.Region(), want, display.MillisRounded(took), primary)
	}
	return nil
}
