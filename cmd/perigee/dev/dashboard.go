package dev

import (
	"context"
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/dashboard"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// startDashboard serves the dashboard of `perigee dev`, with switches for faults, until stop is called.
func (d *session) startDashboard(ctx context.Context) (stop func() error, err error) {
	l, err := dashboard.Listen("")
	if err != nil {
		return nil, fmt.Errorf("start the dashboard: %w", err)
	}
	faults := devcluster.NewFaults(d.cluster)
	server, err := dashboard.New(l, dashboard.Config{
		Flags:     func(suggest.Command) []string { return []string{"--context", d.Context} },
		Faults:    faults,
		OnNewLink: func(link string) { fmt.Fprintf(d.Stderr, "dashboard: %s\n", link) },
		Connect: func(_ context.Context, id perigee.NodeID) (dashboard.Cluster, func(), error) {
			if m := d.cluster.Member(id); m != nil {
				return m.Client(), func() {}, nil
			}
			return d.cluster.Operator(), func() {}, nil
		},
	})
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	d.dashboardURL = server.Link()
	serving, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- server.Serve(serving) }()
	return func() error {
		cancel()
		err := <-done
		if d.StateFile != "" { // --keep can only save state whose nodes are reachable
			err = errors.Join(err, faults.Repair(context.WithoutCancel(ctx)))
		}
		return err
	}, nil
}
