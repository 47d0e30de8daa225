//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

// site is a new cluster and a slow origin, for one row in one language.
type site struct {
	bench
	row
	language, dir string
	codeDir       string // for compiled code; "" = that of `perigee dev`
	origin        string // address of a server that answers /MILLISECONDS after that time
	cluster       *survive.Cluster
	otherServer   string // URL that gets the requests instead of the cluster, or ""
}

// run starts the servers, measures the row and stops them.
func (s *site) run(ctx context.Context) error {
	listener, err := net.Listen("tcp", net.JoinHostPort(s.host, "0"))
	if err != nil {
		return err
	}
	origin := &http.Server{Handler: http.HandlerFunc(answerLate)}
	go func() { _ = origin.Serve(listener) }()
	defer origin.Close()
	s.origin, s.nodes = listener.Addr().String(), max(1, s.nodes)

	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	code := cmp.Or(s.codeDir, filepath.Join(cache, "perigee", "code"))
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err := errors.Join(err, os.MkdirAll(code, 0o700)); err != nil {
		return err
	}
	defer log.Close()
	s.cluster, err = survive.ClusterConfig{
		Program: s.program,
		Dir:     s.dir,
		Host:    s.host,
		Nodes:   s.nodes,
		Log:     log,
		CodeDir: code,
	}.Start(ctx)
	if err != nil {
		return err
	}
	defer s.cluster.Kill()
	defer client.CloseIdleConnections()
	if err := s.restartWithSettings(ctx); err != nil {
		return err
	}
	return s.measure(ctx, s)
}

func answerLate(w http.ResponseWriter, r *http.Request) {
	ms, _ := strconv.Atoi(r.URL.Path[1:])
	select {
	case <-time.After(time.Duration(ms) * time.Millisecond):
		_, _ = io.WriteString(w, "done")
	case <-r.Context().Done():
	}
}

// restartWithSettings extends the node.toml that each node has written at its first start.
func (s *site) restartWithSettings(ctx context.Context) error {
	s.cluster.Kill()
	for i := range s.nodes {
		file := filepath.Join(filepath.Dir(string(s.cluster.DataDir(i))), "node.toml")
		old, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		settings := fmt.Appendf(nil, "outbound_allow = [%q]\nmax_connections_per_ip = 10000\n%s\n%s", s.origin, s.settings, old)
		if err := os.WriteFile(file, settings, 0o600); err != nil {
			return err
		}
	}
	return s.cluster.Restart(ctx)
}

var sourceSettings = map[string]string{"javascript": `source = "index.js"`, "python": `source = "app.py"`}

// deploy deploys the program in testdata/LANGUAGE, with further lines for its manifest. The program answers
// /?wait=MILLISECONDS&work=STEPS by calling the origin and then computing. Both parameters are optional.
func (s *site) deploy(ctx context.Context, function, manifest string) error {
	return s.deployFrom(ctx, s.language, function, manifest)
}

// deployFrom is deploy for the program in another directory of testdata.
func (s *site) deployFrom(ctx context.Context, program, function, manifest string) error {
	dir := filepath.Join(s.dir, "functions", function)
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("bench/neighbours/testdata", program))); err != nil {
		return err
	}
	text := fmt.Appendf(nil, "name = %q\n%s\noutbound = [%q]\nenv.ORIGIN = %[3]q\n%s\n", function, sourceSettings[s.language], "http://"+s.origin, manifest)
	if !strings.Contains(manifest, "isolation") && !strings.Contains(manifest, "runtime") {
		text = append([]byte("isolation = \"request\"\n"), text...)
	}
	if err := os.WriteFile(filepath.Join(dir, "perigee.toml"), text, 0o600); err != nil {
		return err
	}
	if err := serve.Run(s.cluster.Command(ctx, "deploy", dir, "--rollout", "all", "--timeout", "10m")); err != nil {
		return err
	}
	for i := range s.nodes {
		url, host := s.cluster.Gateway(i, function)
		if err := serve.Await(ctx, strings.TrimPrefix(url, "http://"), host, "/"); err != nil {
			return err
		}
	}
	return nil
}

// pids returns the process IDs of the nodes.
func (s *site) pids() (pids []int) {
	for i := range s.nodes {
		pids = append(pids, s.cluster.PID(i))
	}
	return pids
}

// print prints a figure of the row.
func (s *site) print(figure string, value float64) {
	fmt.Printf("neighbours_%s_%s_%s %.4g\n", s.language, strings.ReplaceAll(s.name, "-", "_"), figure, value)
}
