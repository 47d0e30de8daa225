//go:build linux

package paths_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/node/admin"
)

// sendUntil sends batches of 20 requests until one of them meets the condition.
func sendUntil(t *testing.T, p *paths.Path, fault paths.Fault, what string, ok func(paths.Tally) bool) {
	t.Helper()
	must(t, cluster.Until(t.Context(), 2*time.Minute, "wait until "+what, func() error {
		tally, err := p.SampleReplicas(t.Context(), fault, 20, 25*time.Millisecond)
		if err != nil {
			return cluster.PermanentError(err)
		}
		if !ok(tally) {
			return fmt.Errorf("the last responses were %+v", tally)
		}
		return nil
	}))
}

func allLocal(c paths.Tally) bool { return c.Local == c.Requests && c.Failed == 0 }

func TestTrafficAvoidsFailingReplicaAndReturnsAfterRecovery(t *testing.T) {
	p := start(t, paths.Config{RTT: 50 * time.Millisecond})
	must(t, p.DeployReplicas(t.Context()))
	workerReportsEjection := func() bool {
		health, err := p.Worker.Client.Health(t.Context())
		must(t, err)
		return slices.ContainsFunc(health.Problems, func(p admin.Problem) bool { return p.Kind == admin.ProblemReplicaEjected })
	}
	sendUntil(t, p, paths.Fault{}, "the gateway serves the requests itself", allLocal)
	sendUntil(t, p, paths.Fault{FailIn: p.Gateway.Region}, "its replica is ejected", func(c paths.Tally) bool {
		return c.Failed == 0 && workerReportsEjection()
	})
	sendUntil(t, p, paths.Fault{}, "the requests have returned", func(c paths.Tally) bool { return allLocal(c) && !workerReportsEjection() })
}

func TestTrafficReturnsToAReplicaThatWasSlow(t *testing.T) {
	p := start(t, paths.Config{RTT: 50 * time.Millisecond})
	must(t, p.DeployReplicas(t.Context()))
	sendUntil(t, p, paths.Fault{}, "the gateway serves the requests itself", allLocal)
	sendUntil(t, p, paths.Fault{SlowIn: p.Gateway.Region}, "the requests have moved", func(c paths.Tally) bool { return c.Local <= 2 })
	sendUntil(t, p, paths.Fault{}, "the requests have returned", allLocal)
}
