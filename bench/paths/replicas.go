//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
)

func init() {
	register("failing", measureFailingReplica)
	register("return", measureReturn)
}

// replicaInterval makes ten requests a second, all from one address.
const replicaInterval = 100 * time.Millisecond

// startReplicas returns a Path whose gateway has served the replicated function itself for two seconds.
func startReplicas(ctx context.Context, binary string) (*paths.Path, error) {
	p, err := paths.Start(ctx, paths.Config{Binary: binary})
	if err != nil {
		return nil, err
	}
	if err = p.DeployReplicas(ctx); err == nil {
		_, err = timeUntilLocal(ctx, p)
	}
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// timeUntilLocal returns the time until the gateway's own replica has begun to serve 20 requests in a row.
func timeUntilLocal(ctx context.Context, p *paths.Path) (time.Duration, error) {
	for began := time.Now(); ; {
		elapsed := time.Since(began)
		tally, err := p.SampleReplicas(ctx, paths.Fault{}, 20, replicaInterval)
		switch {
		case err != nil, tally.Local == tally.Requests && tally.Failed == 0:
			return elapsed, err
		case elapsed > time.Minute:
			return 0, fmt.Errorf("after a minute, the gateway's replica serves only %d of %d requests", tally.Local, tally.Requests)
		}
	}
}

// measureFailingReplica counts the failed requests in 30 s while the nearer of two replicas responds with status 500, and
// measures the time until it has its traffic back.
func measureFailingReplica(ctx context.Context, binary string) error {
	p, err := startReplicas(ctx, binary)
	if err != nil {
		return err
	}
	defer p.Close()
	tally, err := p.SampleReplicas(ctx, paths.Fault{FailIn: p.Gateway.Region}, 300, replicaInterval)
	if err != nil {
		return err
	}
	printCount("paths_failing_replica_failed", tally.Failed, tally.Requests)
	return printReturn(ctx, p, "paths_return_after_failure_s")
}

// measureReturn measures the time until the nearer of two replicas has its traffic back after it was slow for 20 s.
func measureReturn(ctx context.Context, binary string) error {
	p, err := startReplicas(ctx, binary)
	if err != nil {
		return err
	}
	defer p.Close()
	tally, err := p.SampleReplicas(ctx, paths.Fault{SlowIn: p.Gateway.Region}, 200, replicaInterval)
	if err != nil {
		return err
	}
	printCount("paths_slow_replica_used", tally.Local, tally.Requests)
	return printReturn(ctx, p, "paths_return_after_slowdown_s")
}

func printReturn(ctx context.Context, p *paths.Path, name string) error {
	took, err := timeUntilLocal(ctx, p)
	if err == nil {
		printResult(name, took.Seconds())
	}
	return err
}
