// Command cluster benchmarks an in-process cluster and prints "name value" lines; see bench/README.md. It needs
// bin/perigee to compile modules and a Go toolchain to build the example.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

const (
	trialsPerMeasurement          = 5
	requestsPerLatencyMeasurement = 300 // number of local requests, and of forwarded ones
)

func main() {
	hop := flag.Bool("hop", false, "measure only the latency added by forwarding")
	burst := flag.Bool("page", false, "measure only a burst of concurrent requests from one page")
	flag.Parse()
	if err := run(context.Background(), *hop, *burst); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, hop, burst bool) error {
	admit, err := filepath.Abs("bin/perigee")
	if err != nil {
		return err
	}
	tmp, err := os.MkdirTemp("", "perigee-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	if !hop {
		err := measurePageBurst(ctx, devcluster.Config{
			Dir:       filepath.Join(tmp, "page"),
			Regions:   []perigee.Region{"fra"},
			Admit:     []string{admit, "admit"},
			NoLatency: true,
			Logger:    logger,
		})
		if err != nil || burst {
			return err
		}
	}
	archive, m, err := buildHello(ctx)
	if err != nil {
		return err
	}
	m.Placement.Pin = []string{"fra", "wdc"} // otherwise autoscaling would make the forwarding node a replica

	// Disable simulated latency to measure only Perigee's overhead.
	near, err := devcluster.Start(ctx, devcluster.Config{
		Dir:       filepath.Join(tmp, "near"),
		Regions:   []perigee.Region{"fra", "wdc", "syd"},
		Admit:     []string{admit, "admit"},
		NoLatency: true,
		PlainHTTP: true,
		Logger:    logger,
	})
	if err != nil {
		return err
	}
	defer near.Close()
	if err := measureDeploys(ctx, near, m, archive); err != nil {
		return err
	}
	if err := measureForwardingOverhead(ctx, near, m); err != nil || hop {
		return err
	}
	if err := measureRequests(ctx, near, m); err != nil {
		return err
	}
	return measureJoins(ctx, near)
}

// measureForwardingOverhead measures forwarding overhead by alternating requests between a replica and a non-replica over
// persistent connections.
func measureForwardingOverhead(ctx context.Context, f *devcluster.Cluster, m *perigee.Manifest) error {
	s, _, err := f.Operator().Function(ctx, m.Name)
	if err != nil {
		return err
	}
	var replica, other *devcluster.Member
	for _, member := range f.Members() {
		if slices.Contains(s.Plan.Replicas, member.ID()) {
			replica = member
		} else {
			other = member
		}
	}
	if replica == nil || other == nil {
		return fmt.Errorf("replicas of %s are %v: need at least one replica and one other node", m.Name, s.Plan.Replicas)
	}
	const warmUp, turns = 500, 4000
	clients := []*http.Client{f.Client(replica), f.Client(other)}
	var took [2][]time.Duration
	for i := range warmUp + turns {
		for n, client := range clients {
			d, err := timeRequest(ctx, client, s.URLs[0])
			if err != nil {
				return err
			}
			if i >= warmUp {
				took[n] = append(took[n], d)
			}
		}
	}
	for _, client := range clients {
		client.CloseIdleConnections()
	}
	local, hop := stats.Median(took[0]), stats.Median(took[1])
	fmt.Printf("# p50 local %v, forwarded %v\nhop_vs_local_us %.0f\n", local, hop, float64(hop-local)/float64(time.Microsecond))
	return nil
}

// buildHello builds and packs examples/hello.
func buildHello(ctx context.Context) (*bundle.Archive, *perigee.Manifest, error) {
	const dir = "examples/hello"
	m, err := bundle.LoadManifest(dir)
	if err != nil {
		return nil, nil, err
	}
	c := exec.CommandContext(ctx, "sh", "-c", m.Build)
	c.Dir, c.Stdout, c.Stderr = dir, os.Stderr, os.Stderr
	if err := c.Run(); err != nil {
		return nil, nil, err
	}
	archive, err := bundle.Pack(dir, m)
	return archive, m, err
}

// measureDeploys measures the time until all planned replicas are warm, first with an empty code cache and then for
// new revisions of the same module.
func measureDeploys(ctx context.Context, f *devcluster.Cluster, m *perigee.Manifest, archive *bundle.Archive) error {
	var warm, acked []time.Duration
	for i := range trialsPerMeasurement + 1 {
		m.Env = map[string]string{"GREETING": fmt.Sprintf("hello %d", i)}
		start := time.Now()
		d, err := deploy(ctx, f.Operator(), m, archive)
		if err != nil {
			return err
		}
		ack := time.Since(start)
		if err := waitWarm(ctx, f.Operator(), m.Name, d.Revision); err != nil {
			return err
		}
		if i == 0 {
			printMillis("deploy_first_to_warm_ms", time.Since(start))
			continue
		}
		acked, warm = append(acked, ack), append(warm, time.Since(start))
	}
	printMillis("deploy_again_acked_p50_ms", stats.Median(acked))
	printMillis("deploy_again_to_warm_p50_ms", stats.Median(warm))
	return f.WaitInSync(ctx)
}

func deploy(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, archive *bundle.Archive) (admin.Deployed, error) {
	body := archive.Open()
	defer body.Close()
	return p.Deploy(ctx, m, archive.Digest, perigee.Bytes(archive.Size), body, func(admin.DeployEvent) {})
}

func waitWarm(ctx context.Context, p *admin.UserClient, name string, rev perigee.RevisionID) error {
	for {
		s, _, err := p.Function(ctx, name)
		if err != nil {
			return err
		}
		if s.Live.ID == rev && s.Ready() {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(2 * time.Millisecond):
		}
	}
}

// measureRequests measures the latency of local and forwarded requests.
func measureRequests(ctx context.Context, f *devcluster.Cluster, m *perigee.Manifest) error {
	s, _, err := f.Operator().Function(ctx, m.Name)
	if err != nil {
		return err
	}
	for _, member := range f.Members() {
		holds := slices.Contains(s.Plan.Replicas, member.ID())
		name := "request_hop"
		if holds {
			name = "request_local"
			if member.ID() != s.Plan.Replicas[0] {
				continue
			}
		}
		client := f.Client(member)
		first, err := timeRequest(ctx, client, s.URLs[0])
		if err != nil {
			return err
		}
		printMillis(name+"_first_ms", first)
		var all []time.Duration
		for range requestsPerLatencyMeasurement {
			d, err := timeRequest(ctx, client, s.URLs[0])
			if err != nil {
				return err
			}
			all = append(all, d)
		}
		printMillis(name+"_p50_ms", stats.Median(all))
		printMillis(name+"_p99_ms", stats.Quantile(all, 0.99))
		client.CloseIdleConnections()
	}
	return nil
}

func timeRequest(ctx context.Context, client *http.Client, url string) (time.Duration, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	resp, err := client.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, resp.Status, b)
	}
	return time.Since(start), err
}

// measureJoins measures the time from creating a token until the new node is ready.
func measureJoins(ctx context.Context, f *devcluster.Cluster) error {
	var all []time.Duration
	for range trialsPerMeasurement {
		start := time.Now()
		if _, err := f.Join(ctx, "fra"); err != nil {
			return err
		}
		if err := f.WaitInSync(ctx); err != nil {
			return err
		}
		all = append(all, time.Since(start))
	}
	printMillis("join_p50_ms", stats.Median(all))
	return nil
}

func printMillis(name string, d time.Duration) {
	fmt.Printf("%s %.3f\n", name, float64(d)/float64(time.Millisecond))
}
