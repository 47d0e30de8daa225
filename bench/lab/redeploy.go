//go:build linux

package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	siteBytes      = 200_000_000
	photoBytes     = 100_000
	inThreeRegions = "\n[placement]\npin = ['fra', 'wdc', 'lon']\nwarm = { fra = 1, wdc = 1, lon = 1 }\n"
)

var (
	homeLink = lab.LinkConfig{RTT: 90 * time.Millisecond, Loss: 0.01, Bandwidth: 20_000_000}
	fastLink = lab.LinkConfig{RTT: 2 * time.Millisecond}
)

// laptop deploys the function "app" to three regions with the perigee command.
type laptop struct {
	*lab.Node
	cluster *cluster.Cluster
	binary  string
}

// withLaptop returns a benchmark that runs measure with a new cluster.
func withLaptop(measure func(context.Context, *laptop) error) func(context.Context, *benchEnv) error {
	return func(ctx context.Context, b *benchEnv) error {
		cache, err := os.UserCacheDir()
		if err != nil {
			return err
		}
		c, err := b.startCluster(ctx, lab.Config{Env: []string{"XDG_CACHE_HOME=" + cache}}, "fra", "wdc", "lon")
		if err != nil {
			return err
		}
		defer c.Lab.Close()

		l := &laptop{cluster: c, binary: b.binary}
		if l.Node, err = c.Lab.Node("laptop", "fra"); err != nil {
			return err
		}
		l.connect(fastLink)
		token, err := c.Members()[0].Exec(ctx, "token", "create", "--role", "operator")
		if err != nil {
			return err
		}
		if _, err := l.Exec(ctx, "login", strings.TrimSpace(token)); err != nil {
			return err
		}
		return measure(ctx, l)
	}
}

func (l *laptop) connect(link lab.LinkConfig) {
	for _, m := range l.cluster.Members() {
		l.cluster.Lab.Link(l.Node, m.Node, link)
	}
}

// writeFiles writes files below dir.
func writeFiles(dir string, files map[string]string) error {
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// deployCost has a deploy's duration, and its bytes relative to the bundle's size.
type deployCost struct {
	took    time.Duration
	laptop  float64 // sent and received
	busiest float64 // the larger of that and the most that a node has received
}

// deploy changes files of the project and deploys it.
func (l *laptop) deploy(ctx context.Context, files map[string]string) (cost deployCost, err error) {
	if err := writeFiles(filepath.Join(l.Dir, "app"), files); err != nil {
		return cost, err
	}
	before := map[*lab.Node]lab.Traffic{}
	for _, n := range l.cluster.Lab.Nodes() {
		before[n] = n.Traffic()
	}

	began := time.Now()
	if _, err := l.Exec(ctx, "deploy", "--rollout", "all", "--timeout", "1h", "app"); err != nil {
		return cost, err
	}
	cost.took = time.Since(began)

	s, _, err := l.cluster.Members()[0].Client.Function(ctx, "app")
	if err != nil {
		return cost, err
	}
	for n, was := range before {
		share := float64(n.Traffic().ReceivedBytes-was.ReceivedBytes) / float64(s.Live.Size)
		if n == l.Node {
			share += float64(n.Traffic().SentBytes-was.SentBytes) / float64(s.Live.Size)
			cost.laptop = share
		}
		cost.busiest = max(cost.busiest, share)
	}
	logf("deployed %d bytes in %v; laptop %.4f, busiest link %.4f", s.Live.Size, cost.took, cost.laptop, cost.busiest)
	return cost, nil
}

// photoSite returns a site whose content cannot be compressed.
func photoSite(size int) map[string]string {
	files := map[string]string{
		"perigee.toml":      "name = 'app'\nwasm = 'app.wasm'\nfiles = 'public/'" + inThreeRegions,
		"app.wasm":          string(wasmtest.Answer("hi")),
		"public/index.html": "Helo",
	}
	photo := make([]byte, photoBytes)
	for i := range size / photoBytes {
		rand.Read(photo)
		files[fmt.Sprintf("public/photos/%d.jpg", i)] = string(photo)
	}
	return files
}

// correctedPage is longer than the original, so that it moves all photos within the archive.
var correctedPage = map[string]string{"public/index.html": strings.Repeat("Hello", 200)}

// measureFirstDeploy sends the whole site over the home connection.
func measureFirstDeploy(ctx context.Context, l *laptop) error {
	l.connect(homeLink)
	cost, err := l.deploy(ctx, photoSite(siteBytes))
	if err == nil {
		printResult("lab_first_deploy_s", cost.took.Seconds())
	}
	return err
}

// measureSiteRedeploy interrupts a site's first deploy at 80%, finishes it, and changes one line over the home connection.
func measureSiteRedeploy(ctx context.Context, l *laptop) error {
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	go func() {
		for interrupted.Err() == nil && l.uploadedBytes() < siteBytes*8/10 {
			time.Sleep(10 * time.Millisecond)
		}
		interrupt()
	}()
	if _, err := l.deploy(interrupted, photoSite(siteBytes)); interrupted.Err() == nil {
		return cmp.Or(err, errors.New("the deploy was not interrupted"))
	}

	cost, err := l.deploy(ctx, nil)
	if err != nil {
		return err
	}
	printResult("lab_resume_bytes_ratio", cost.laptop)

	l.connect(homeLink)
	if cost, err = l.deploy(ctx, correctedPage); err != nil {
		return err
	}
	printResult("lab_redeploy_site_bytes_ratio", cost.busiest)
	printResult("lab_redeploy_site_s", cost.took.Seconds())

	l.connect(fastLink)
	return measureRedeployMemory(ctx, l)
}

// uploadedBytes returns the size of the unfinished bundles on all nodes.
func (l *laptop) uploadedBytes() (total int64) {
	for _, m := range l.cluster.Members() {
		paths, _ := filepath.Glob(filepath.Join(m.Dir, "data", "bundles", "tmp", "*"))
		for _, path := range paths {
			if info, err := os.Stat(path); err == nil {
				total += info.Size()
			}
		}
	}
	return total
}

// measureRedeployMemory grows the site to the limit for files, and reports the largest rise of a node's resident memory.
func measureRedeployMemory(ctx context.Context, l *laptop) error {
	before := map[int]float64{}
	for _, m := range l.cluster.Members() {
		err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", m.PID()), []byte("5"), 0) // resets the peak
		if err == nil {
			before[m.PID()], err = peakMiB(m.PID())
		}
		if err != nil {
			return err
		}
	}

	files := map[string]string{}
	for name, content := range photoSite(int(bundle.MaxFiles) - siteBytes - photoBytes) {
		files[strings.Replace(name, "photos", "more", 1)] = content
	}
	if _, err := l.deploy(ctx, files); err != nil {
		return err
	}

	var most float64
	for pid, was := range before {
		peak, err := peakMiB(pid)
		if err != nil {
			return err
		}
		most = max(most, peak-was)
	}
	printResult("lab_redeploy_memory_mib", most)
	return nil
}

func peakMiB(pid int) (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	var kib float64
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	_, err = fmt.Sscan(rest, &kib)
	return kib / 1024, err
}
