// Command cache runs http-cache-tests through a gateway and a proxying function, and compares the throughput of
// cache hits and misses. It prints "name value" lines, and explains failed tests in lines that start with #.
//
// `make bench-cache` installs the test suite in bench/node_modules.
package main

import (
	"bufio"
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

//go:embed score.mjs
var conformanceScoreScript string

// functionHost is the function's host name, which resolves without DNS.
const functionHost = "localhost"

func run(ctx context.Context) error {
	suite, err := filepath.Abs("bench/node_modules/http-cache-tests")
	if err != nil {
		return err
	}
	if _, err := os.Stat(suite); err != nil {
		return fmt.Errorf("%w: run `make bench-cache`, which installs it", err)
	}
	tmp, err := os.MkdirTemp("", "perigee-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	origin, end, err := startSuiteOrigin(ctx, suite, tmp)
	if err != nil {
		return err
	}
	defer end()
	content := startContentOrigin()
	defer content.Close()

	admit, err := filepath.Abs("bin/perigee")
	if err != nil {
		return err
	}
	f, err := devcluster.Start(ctx, devcluster.Config{
		Dir:           filepath.Join(tmp, "fleet"),
		Regions:       []perigee.Region{"fra"},
		Admit:         []string{admit, "admit"},
		NoLatency:     true,
		PlainHTTP:     true,
		Receipt:       "region",
		OutboundAllow: []string{origin, content.addr},
		Logger:        slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	if err != nil {
		return err
	}
	defer f.Close()
	for name, next := range map[string]string{"suite": origin, "content": content.addr} {
		if err := f.Deploy(ctx, proxyManifest(name, next), devcluster.PassThroughModule); err != nil {
			return fmt.Errorf("deploy %s: %w", name, err)
		}
	}
	gateway := f.Members()[0].Node().HTTPAddr()
	if err := runConformanceSuite(ctx, suite, "http://"+functionHost+gateway[strings.LastIndexByte(gateway, ':'):]); err != nil {
		return err
	}
	return measureThroughput(gateway)
}

// startSuiteOrigin starts the test suite's origin server and returns its address.
func startSuiteOrigin(ctx context.Context, suite, tmp string) (addr string, end func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	addr = l.Addr().String()
	l.Close()
	_, port, _ := net.SplitHostPort(addr)
	c := exec.CommandContext(ctx, "node", "server/server.mjs")
	c.Dir = suite
	c.Env = append(os.Environ(), "npm_config_protocol=http", "npm_config_port="+port, "npm_config_pidfile="+filepath.Join(tmp, "origin.pid"))
	if err := c.Start(); err != nil {
		return "", nil, fmt.Errorf("start the test suite's origin: %w", err)
	}
	end = func() { _ = c.Process.Kill(); _ = c.Wait() }
	for range 200 {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			return addr, end, conn.Close()
		}
		time.Sleep(50 * time.Millisecond)
	}
	end()
	return "", nil, errors.New("the test suite's origin is not listening after 10 s")
}

// throughputTestOrigin serves a 1 KB page. The request path determines whether the page is cacheable.
type throughputTestOrigin struct {
	net.Listener
	addr string
}

func startContentOrigin() *throughputTestOrigin {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err) // loopback is unavailable
	}
	o := &throughputTestOrigin{Listener: l, addr: l.Addr().String()}
	page := bytes.Repeat([]byte("perigee "), 128)
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { //nolint:errcheck // Serve returns when the listener is closed
		w.Header()["Cache-Control"] = []string{"max-age=3600"}
		if r.URL.Path == "/no" {
			w.Header()["Cache-Control"] = []string{"no-store"}
		}
		_, _ = w.Write(page) // fails only if the client disconnected
	}))
	return o
}

// proxyManifest returns the manifest of a proxying function with caching enabled.
func proxyManifest(name, next string) string {
	m := fmt.Sprintf("name = %q\nwasm = \"f.wasm\"\nnext = \"http://%s\"\n[cache]\nenabled = true\nheaders = [\"*\"]\ncookies = \"pass\"\nheuristics = true\n", name, next)
	if name == "suite" {
		m += fmt.Sprintf("[[route]]\nhost = %q\n", functionHost)
	}
	return m
}

// testResult is one line of output from score.mjs.
type testResult struct {
	Suite  string `json:"suite"`
	ID     string `json:"id"`
	Kind   string `json:"kind"`
	Passed bool   `json:"passed"`
	Symbol string `json:"sign"` // the symbol that the suite's web page shows for this outcome
	Detail string `json:"detail"`
}

// Symbols for inconclusive tests.
const (
	symbolSetupFailed      = "🔹"  // the test's setup failed
	symbolDependencyFailed = "⚪️" // a prerequisite test failed
)

// runTests runs the tests with the given IDs, or all tests if there are none.
func runTests(ctx context.Context, suite, base string, ids ...string) (list []testResult, err error) {
	c := exec.CommandContext(ctx, "node", "--no-warnings", "--input-type=module", "-e", conformanceScoreScript)
	c.Dir, c.Env, c.Stderr = suite, append(os.Environ(), "BASE="+base, "IDS="+strings.Join(ids, ",")), os.Stderr
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("run the suite: %w", err)
	}
	for lines := bufio.NewScanner(bytes.NewReader(out)); lines.Scan(); {
		var r testResult
		if json.Unmarshal(lines.Bytes(), &r) == nil { // skip the suite's other output
			list = append(list, r)
		}
	}
	return list, nil
}

// runConformanceSuite runs the suite against a gateway. Tests whose setup failed are rerun individually, because some
// tests send malformed responses that break shared origin connections.
func runConformanceSuite(ctx context.Context, suite, base string) error {
	list, err := runTests(ctx, suite, base)
	if err != nil {
		return err
	}
	var again []string
	for _, r := range list {
		if r.Symbol == symbolSetupFailed {
			again = append(again, r.ID)
		}
	}
	if len(again) > 0 {
		second, err := runTests(ctx, suite, base, again...)
		if err != nil {
			return err
		}
		for _, r := range second {
			list[slices.IndexFunc(list, func(l testResult) bool { return l.ID == r.ID })] = r
		}
	}
	passed, all, failed, untold := map[string]int{}, map[string]int{}, 0, 0
	for _, r := range list {
		all[r.Kind]++
		if r.Passed {
			passed[r.Kind]++
			continue
		}
		fmt.Printf("# %s %s/%s %s %s\n", r.Kind, r.Suite, r.ID, r.Symbol, r.Detail)
		switch {
		case r.Kind != "required":
		case r.Symbol == symbolSetupFailed, r.Symbol == symbolDependencyFailed:
			untold++
		default:
			failed++
		}
	}
	if all["required"] == 0 || all["optimal"] == 0 {
		return errors.New("the suite printed no results")
	}
	fmt.Printf("cache_tests_required_failed %d\ncache_tests_required_failed_trials %d\ncache_tests_required_untold %d\n", failed, all["required"], untold)
	fmt.Printf("cache_tests_optimal_passed_pct %.1f\ncache_tests_optimal_trials %d\n", 100*float64(passed["optimal"])/float64(all["optimal"]), all["optimal"])
	fmt.Printf("cache_tests_checks_yes %d\ncache_tests_checks_trials %d\n", passed["check"], all["check"])
	return nil
}

const (
	concurrentClients = 8
	roundDuration     = 2 * time.Second
	measurementRounds = 3
)

// measureThroughput alternately measures cache hits and misses over persistent connections.
func measureThroughput(gateway string) error {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: concurrentClients}}
	defer client.CloseIdleConnections()
	var hits, misses []float64
	for range measurementRounds {
		for path, to := range map[string]*[]float64{"/yes": &hits, "/no": &misses} {
			rate, err := measureRate(client, gateway, path)
			if err != nil {
				return err
			}
			*to = append(*to, rate)
		}
	}
	slices.Sort(hits)
	slices.Sort(misses)
	hit, miss := hits[measurementRounds/2], misses[measurementRounds/2]
	fmt.Printf("cache_hit_per_s %.0f\ncache_miss_per_s %.0f\ncache_hit_vs_miss %.1f\n", hit, miss, hit/miss)
	return nil
}

// measureRate returns the throughput in requests per second.
func measureRate(client *http.Client, gateway, path string) (float64, error) {
	var (
		n     atomic.Int64
		wrong atomic.Pointer[error]
		wg    sync.WaitGroup
	)
	began := time.Now()
	for range concurrentClients {
		wg.Go(func() {
			for time.Since(began) < roundDuration {
				if err := get(client, gateway, path); err != nil {
					wrong.Store(&err)
					return
				}
				n.Add(1)
			}
		})
	}
	wg.Wait()
	if err := wrong.Load(); err != nil {
		return 0, *err
	}
	return float64(n.Load()) / time.Since(began).Seconds(), nil
}

func get(client *http.Client, gateway, path string) error {
	r, err := http.NewRequest(http.MethodGet, "http://"+gateway+path, nil)
	if err != nil {
		return err
	}
	r.Host = "content.localhost"
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, resp.Status)
	}
	return nil
}
