package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/perigee-edge/perigee/internal/test/launch"
)

// Parameters of the upgrade benchmark.
const (
	upgradeTestRequestCount   = 200_000
	clientsPerNodeAndProtocol = 2               // concurrent clients per node and HTTP version, for short and for streaming responses each
	pauseBetweenUpgrades      = 3 * time.Second // pause between upgrades, so that connections settle
	eventsPerStream           = 4               // events per streaming response, one second apart
	eventBytes                = len("id: 0\nevent: time\ndata: 15:04:05\n\n")
	maxReportedFailures       = 20
)

var upgradeTestRegions = [3]string{"fra", "wdc", "syd"}

// upgradeRequestStats counts the requests of clients while nodes are upgraded.
type upgradeRequestStats struct {
	completed, failed   atomic.Int64
	truncated, streamed atomic.Int64 // numbers of truncated and of streaming responses
	mu                  sync.Mutex   // guards latencies
	latencies           []time.Duration
}

// measureRestarts sends requests to three nodes while each is upgraded in turn to a copy of the same binary.
// Half of the requests must be forwarded to another node.
func measureRestarts(bin string) error {
	dir, err := os.MkdirTemp("", "front")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	nodes, https, stop, err := startThreeNodes(bin, dir)
	defer stop()
	if err != nil {
		return err
	}
	var r upgradeRequestStats
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for i := range nodes {
		next := upgradeTestRegions[(i+1)%len(nodes)]
		for _, tr := range transportsFor(nodeIP(i) + ":" + https) {
			c := &http.Client{Transport: tr, Timeout: 30 * time.Second}
			for w := range clientsPerNodeAndProtocol {
				wg.Go(func() {
					for n := w; ctx.Err() == nil; n++ {
						r.requestShortResponse(c, n%2 == 1, []string{"/", "/" + next}[n/2%2])
					}
				})
				long := "/long-" + []string{upgradeTestRegions[i], next}[w%2]
				wg.Go(func() {
					for ctx.Err() == nil {
						r.requestStream(c, long)
					}
				})
			}
		}
	}
	programs := []string{nodes[0].Program, filepath.Join(dir, "perigee-next")}
	upgrades := 0
	for began := time.Now(); (r.completed.Load() < upgradeTestRequestCount || upgrades < 2*len(nodes)) && err == nil; upgrades++ {
		time.Sleep(pauseBetweenUpgrades)
		i := upgrades % len(nodes)
		_, err = nodes[i].run("node", "upgrade", "--config", "node.toml", programs[(upgrades/len(nodes)+1)%2])
		log.Printf("%v: %d requests, %d failed, %d truncated; upgraded node %d (error: %v)", time.Since(began).Round(time.Second), r.completed.Load(), r.failed.Load(), r.truncated.Load(), i, err)
	}
	time.Sleep(pauseBetweenUpgrades)
	cancel()
	wg.Wait()
	if err != nil {
		return err
	}
	slices.Sort(r.latencies)
	printResult("restart_failed", float64(r.failed.Load()))
	printResult("restart_failed_trials", float64(r.completed.Load()))
	printResult("restart_cut", float64(r.truncated.Load()))
	printResult("restart_cut_trials", float64(r.completed.Load()))
	printResult("restart_cut_long_trials", float64(r.streamed.Load()))
	printResult("restart_upgrades", float64(upgrades))
	printResult("restart_p99_ms", float64(r.latencies[len(r.latencies)*99/100].Microseconds())/1000)
	printResult("restart_max_ms", float64(r.latencies[len(r.latencies)-1].Microseconds())/1000)
	return nil
}

// requestShortResponse requests a short response. POST exercises requests that cannot be retried.
func (r *upgradeRequestStats) requestShortResponse(c *http.Client, post bool, path string) {
	began := time.Now()
	method, body := http.MethodGet, io.Reader(nil)
	if post {
		method, body = http.MethodPost, bytes.NewReader(make([]byte, 100))
	}
	err := r.readResponse(c, method, path, body, -1)
	r.mu.Lock()
	r.latencies = append(r.latencies, time.Since(began))
	r.mu.Unlock()
	r.recordResult(err)
}

// requestStream requests a response that streams for several seconds.
func (r *upgradeRequestStats) requestStream(c *http.Client, path string) {
	r.streamed.Add(1)
	r.recordResult(r.readResponse(c, http.MethodGet, fmt.Sprint(path, "?n=", eventsPerStream), nil, eventsPerStream*eventBytes))
}

func (r *upgradeRequestStats) recordResult(err error) {
	r.completed.Add(1)
	if err != nil {
		if r.failed.Add(1) <= maxReportedFailures {
			log.Printf("%s failed: %v", time.Now().UTC().Format("15:04:05.000"), err)
		}
	}
}

// readResponse sends a request and reads the whole response. size is the expected length of a response without
// Content-Length, or -1 for any length.
func (r *upgradeRequestStats) readResponse(c *http.Client, method, path string, body io.Reader, size int) error {
	req, err := http.NewRequest(method, "https://"+host+path, body)
	if err != nil {
		return err
	}
	resp, err := c.Do(req)
	if err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, b)
	}
	if err == nil && size >= 0 && len(b) != size {
		err = fmt.Errorf("response body has %d bytes, want %d", len(b), size)
	}
	if err != nil {
		r.truncated.Add(1)
		return fmt.Errorf("%s %s: truncated response: %w", method, path, err)
	}
	return nil
}

// transportsFor returns a standard Go transport for each HTTP version.
func transportsFor(addr string) []http.RoundTripper {
	var d net.Dialer
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return d.DialContext(ctx, network, addr)
	}
	conf := func() *tls.Config { return &tls.Config{ServerName: host, InsecureSkipVerify: true} }
	var one, two http.Protocols
	one.SetHTTP1(true)
	two.SetHTTP2(true)
	return []http.RoundTripper{
		&http.Transport{
			DialContext:         dial,
			TLSClientConfig:     conf(),
			Protocols:           &one,
			MaxIdleConnsPerHost: 2 * clientsPerNodeAndProtocol,
		},
		&http.Transport{DialContext: dial, TLSClientConfig: conf(), Protocols: &two},
		&http3.Transport{TLSClientConfig: conf(), Dial: func(ctx context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
			return quic.DialAddrEarly(ctx, addr, t, q)
		}},
	}
}

// startThreeNodes starts a cluster and copies the binary to perigee-next. It deploys examples/hello at localhost,
// and two functions pinned to each region: hello at /REGION and examples/stream at /long-REGION.
func startThreeNodes(bin, dir string) (nodes [3]perigeeNode, https string, stop func(), err error) {
	var run []*server
	stop = func() {
		for i, s := range run { // get the PID from the admin socket, because upgrades have replaced the process
			if pid := nodes[i].pid(); pid > 0 {
				_ = kill(pid)
			}
			s.Kill()
		}
	}
	program, err := filepath.Abs(filepath.Join(bin, "perigee"))
	if err != nil {
		return nodes, "", stop, err
	}
	b, err := os.ReadFile(program)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "perigee-next"), b, 0o700)
	}
	if err != nil {
		return nodes, "", stop, err
	}
	mesh, https := freePortOnAllIPs(), freePortOnAllIPs()
	for i, region := range upgradeTestRegions {
		n := perigeeNode{launch.Node{Program: program, Dir: filepath.Join(dir, region)}}
		nodes[i] = n
		if err := os.MkdirAll(n.Dir, 0o700); err != nil {
			return nodes, "", stop, err
		}
		set := launch.Listeners{Mesh: nodeIP(i) + ":" + mesh, HTTPS: nodeIP(i) + ":" + https}.Flags()
		var joining []string
		if i == 0 {
			if err := n.Init(context.Background(), region, set...); err != nil {
				return nodes, "", stop, err
			}
		} else {
			token, err := nodes[0].Invite(context.Background(), region)
			if err != nil {
				return nodes, "", stop, err
			}
			joining = append(set, "--join", token)
		}
		out, err := os.Create(filepath.Join(n.Dir, "log"))
		if err != nil {
			return nodes, "", stop, err
		}
		s, err := n.start(region, nodeIP(i)+":"+https, out, joining...)
		if err != nil {
			return nodes, "", stop, err
		}
		run = append(run, s)
	}
	if err := nodes[0].runUntil(30*time.Second, func(out string) bool { return strings.Contains(out, "3 alive of 3") }, "status"); err != nil {
		return nodes, "", stop, err
	}
	if err := buildHello(filepath.Join(nodes[0].Dir, "hello")); err != nil {
		return nodes, "", stop, err
	}
	functions := []string{"hello"}
	for _, region := range upgradeTestRegions {
		for name, example := range map[string]string{region: "hello", "long-" + region: "stream"} {
			manifest := fmt.Sprintf("name = %q\n[[route]]\nhost = %q\npath = \"/%s\"\n[placement]\npin = [%q]\n", name, host, name, region)
			if err := buildExample(example, filepath.Join(nodes[0].Dir, name), manifest); err != nil {
				return nodes, "", stop, err
			}
			functions = append(functions, name)
		}
	}
	for _, fn := range functions {
		if _, err := nodes[0].run("deploy", fn, "--wait", "1m"); err != nil {
			return nodes, "", stop, err
		}
	}
	return nodes, https, stop, nil
}
