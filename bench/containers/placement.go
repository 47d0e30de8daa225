package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
)

const (
	clientsPerRoute = 10
	movedAfter      = 20               // a route has moved once this many consecutive requests ran beside the data
	watchAfterMove  = 10 * time.Second // the other route is watched for this much longer
	moveLimit       = 3 * time.Minute
)

// measurePlacement runs three nodes with simulated latency. The clients are in wdc, the data is in fra, and syd is forbidden.
func measurePlacement(ctx context.Context, m *machine) error {
	if err := small.build(ctx); err != nil {
		return err
	}
	cluster, err := devcluster.Start(ctx, devcluster.Config{
		Dir:        filepath.Join(m.Dir, "cluster"),
		Regions:    []perigee.Region{"syd", "fra", "wdc"}, // deploys enter at the first
		Containers: worker.ContainerConfig{Socket: m.service.Socket},
		Logger:     slog.New(slog.NewTextHandler(m.Log, nil)),
	})
	if err != nil {
		return err
	}
	defer cluster.Close()
	if err := deployTo(ctx, cluster, "data", `placement.pin = ["fra"]`); err != nil {
		return err
	}
	if err := deployTo(ctx, cluster, "app", `container.spread = true`, `placement.forbid = ["syd"]`, `outbound = ["fn:data"]`); err != nil {
		return err
	}
	if err := watchRoutes(ctx, cluster.Client(cluster.Member("wdc-1"))); err != nil {
		return err
	}
	stored, err := bytesBelow(cluster.Member("syd-1").Dir.Path("bundles"))
	fmt.Printf("container_forbidden_layer_bytes %d\n", stored)
	return err
}

func deployTo(ctx context.Context, cluster *devcluster.Cluster, name string, settings ...string) error {
	if err := small.writeManifest(name, settings...); err != nil {
		return err
	}
	p, archive, err := pipeline.Build(ctx, small.projectDir(), project.Options{}, true, io.Discard)
	if err != nil {
		return err
	}
	wait := remote.WaitCondition{Timeout: moveLimit}
	_, _, err = remote.DeployAndWait(ctx, cluster.Operator(), admin.DeployOptions{}, p.Manifest, archive, wait, display.NewProgress(io.Discard))
	return err
}

// routeCounts says where the requests of a route have run.
type routeCounts struct {
	mu                        sync.Mutex // guards the fields below
	all, distant, consecutive int
}

// watchRoutes loads a route with five queries and one without any at the same time.
func watchRoutes(ctx context.Context, client *http.Client) error {
	watching, stop := context.WithTimeout(ctx, moveLimit)
	defer stop()
	began, movedIn := time.Now(), moveLimit
	var queries, plain routeCounts
	var clients errgroup.Group
	load := func(target string, counts *routeCounts) error {
		for backoff.Sleep(watching, 20*time.Millisecond) {
			r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://app.localhost"+target, nil)
			receipt, err := send(client, r)
			if err != nil {
				stop()
				return err
			}
			counts.mu.Lock()
			counts.all++
			if receipt.Region == "fra" {
				counts.distant++
				counts.consecutive++
			} else {
				counts.consecutive = 0
			}
			if counts == &queries && counts.consecutive == movedAfter && movedIn == moveLimit {
				movedIn = time.Since(began)
				time.AfterFunc(watchAfterMove, stop)
			}
			counts.mu.Unlock()
		}
		return nil
	}
	for range clientsPerRoute {
		clients.Go(func() error { return load("/call?times=5&url=http://data.internal/", &queries) })
		clients.Go(func() error { return load("/plain", &plain) })
	}
	if err := clients.Wait(); err != nil {
		return err
	}
	if movedIn == moveLimit {
		return fmt.Errorf("the route with queries has not moved within %v", moveLimit)
	}
	fmt.Printf("container_route_move_s %.0f\n", movedIn.Seconds())
	fmt.Printf("container_plain_route_moved_percent %.1f\n", 100*float64(plain.distant)/float64(plain.all))
	return nil
}
