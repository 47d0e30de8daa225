//go:build linux

package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	workerDir         = "bench/state/testdata/d1"
	queriesPerRequest = 50
	runawayDeadline   = time.Second
)

// worker is the program in workerDir on some server.
type worker struct{ url, host string }

func (w worker) get(ctx context.Context, path string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, w.url+path, nil)
	if err != nil {
		return err
	}
	r.Host = w.host
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %.300s", path, resp.Status, text)
	}
	return err
}

// withWorker deploys the Worker to a single node. settings is its perigee.toml, or "" for none.
func (b *bench) withWorker(ctx context.Context, dir, settings string, use func(worker) error) error {
	project := filepath.Join(dir, "project")
	if err := os.CopyFS(project, os.DirFS(workerDir)); err != nil {
		return err
	}
	if settings != "" {
		if err := errors.Join(os.Remove(filepath.Join(project, "wrangler.json")), os.WriteFile(filepath.Join(project, "perigee.toml"), []byte(settings), 0o600)); err != nil {
			return err
		}
	}
	return b.withCluster(dir, 1, func(cfg survive.ClusterConfig) error {
		c, err := cfg.Start(ctx)
		if err != nil {
			return err
		}
		defer c.Kill()
		if out, err := c.Command(ctx, "deploy", project, "--timeout", "10m").CombinedOutput(); err != nil {
			return fmt.Errorf("deploy: %w: %s", err, out)
		}
		var w worker
		w.url, w.host = c.Gateway(0, function)
		if err := await(ctx, func() error { return w.get(ctx, "/fill") }); err != nil {
			return err
		}
		return use(w)
	})
}

// miniflareScript prints the server's URL, and stops it when standard input ends.
const miniflareScript = `
const [scriptPath, host, d1Persist] = process.argv.slice(1);
const server = new (require('miniflare').Miniflare)({
  modules: true, scriptPath, modulesRoot: require('path').dirname(scriptPath), compatibilityDate: '2026-01-01', d1Databases: ['DB'], d1Persist, host, cf: false,
});
server.ready.then((url) => console.log(url.origin));
process.stdin.on('end', () => server.dispose()).resume();`

// startMiniflare uses the packages in bin/sql.
func (b *bench) startMiniflare(ctx context.Context, dir string) (_ worker, stop func(), err error) {
	script, err := filepath.Abs(filepath.Join(workerDir, "worker.js"))
	if err != nil {
		return worker{}, nil, err
	}
	cmd := exec.CommandContext(ctx, "node", "-e", miniflareScript, script, b.host, filepath.Join(dir, "miniflare"))
	cmd.Dir, cmd.Stderr = "bin/sql", os.Stderr
	stdin, errIn := cmd.StdinPipe()
	stdout, errOut := cmd.StdoutPipe()
	if err := cmp.Or(errIn, errOut, cmd.Start()); err != nil {
		return worker{}, nil, fmt.Errorf("start Miniflare: %w", err)
	}
	stop = func() { stdin.Close(); _ = cmd.Wait() }
	line, err := bufio.NewReader(stdout).ReadString('\n')
	w := worker{url: strings.TrimSpace(line)}
	if err == nil {
		err = w.get(ctx, "/fill")
	}
	if err != nil {
		stop()
		return worker{}, nil, fmt.Errorf("start Miniflare: %w", err)
	}
	return w, stop, nil
}

// measureQueries alternates between Perigee and Miniflare. It subtracts the time of a request without queries.
func (b *bench) measureQueries(ctx context.Context, dir string) error {
	miniflare, stop, err := b.startMiniflare(ctx, dir)
	if err != nil {
		return err
	}
	defer stop()
	return b.withWorker(ctx, dir, "", func(perigee worker) error {
		prepared()
		var took [2][]time.Duration
		for range 10 + b.scaled(100) {
			for i, w := range []worker{perigee, miniflare} {
				pair, err := timeEach(2, func(n int) error { return w.get(ctx, fmt.Sprint("/query?count=", n*queriesPerRequest)) })
				if err != nil {
					return err
				}
				took[i] = append(took[i], (pair[1]-pair[0])/queriesPerRequest)
			}
		}
		ours, theirs := milliseconds(stats.Median(took[0][10:])), milliseconds(stats.Median(took[1][10:])) // after the warm-up
		printFigure("sql_query_vs_miniflare", ours/theirs)
		printFigure("sql_query_ms", ours)
		printFigure("sql_miniflare_query_ms", theirs)
		return nil
	})
}

// runaways hold the write lock. The second spends its time in one call of a function, which SQLite cannot interrupt.
var runaways = []string{
	"UPDATE users SET name = (WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n) WHERE id = 1",
	"UPDATE users SET name = instr(hex(zeroblob(2000000)), hex(zeroblob(1000000)) || '1') WHERE id = 1",
}

// measureRunaways times each statement until a write that follows it has been committed, which proves that it has stopped.
func (b *bench) measureRunaways(ctx context.Context, dir string) error {
	settings := fmt.Sprintf("name = %q\nsource = 'worker.js'\nlimits.timeout = '%v'\n[sql.main]\nbinding = 'DB'\n", function, runawayDeadline)
	return b.withWorker(ctx, dir, settings, func(w worker) error {
		prepared()
		run := func(sql string) error { return w.get(ctx, "/run?sql="+url.QueryEscape(sql)) }
		took, err := timeEach(len(runaways)*b.scaled(10), func(i int) error {
			began := time.Now()
			if err := run(runaways[i%len(runaways)]); err == nil || time.Since(began) < runawayDeadline {
				return fmt.Errorf("statement %d ended before its deadline: %v", i%len(runaways), err)
			}
			return await(ctx, func() error { return run("UPDATE users SET name = random() WHERE id = 1") })
		})
		if err != nil {
			return err
		}
		printFigure("sql_runaway_beyond_deadline_max_ms", milliseconds(slices.Max(took)-runawayDeadline))
		printCount("sql_runaway_trials", len(took))
		return nil
	})
}
