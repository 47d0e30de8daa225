//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

func init() { register("transactions", measureTransactions) }

const stockManifest = `name = "` + paths.StateFunction + `"
source = "app.js"
[state.kv]
[sql.main]
binding = "DB"
[placement]
prefer = ["fra"]
max = 1
`

const stockApp = `export default async (request, env) => {
  const run = (sql) => env.DB.prepare(sql).run(), id = 1 + Math.floor(Math.random() * 20000);
  const transaction = request.url.endsWith('/checkout');
  if (transaction) await run('BEGIN'), await run('SELECT * FROM items WHERE id = ' + id);
  await run('UPDATE items SET stock = stock - 1 WHERE id = ' + id);
  if (transaction) await run('COMMIT');
  return new Response('ok');
};
`

const stockSchema = `CREATE TABLE items (id INTEGER PRIMARY KEY, stock, about);
WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20000) INSERT INTO items SELECT i, 1000, hex(randomblob(100)) FROM n`

// measureTransactions runs SQL beside a primary in Frankfurt, whose nearest voter is in Washington.
func measureTransactions(ctx context.Context, binary string) error {
	const clients, rounds = 64, 7
	c, err := paths.StartState(ctx, binary, "", "fra", "wdc", "syd")
	if err != nil {
		return err
	}
	defer c.Close()
	fra := c.In["fra"]
	if err := deployStock(ctx, fra); err != nil {
		return err
	}
	client := fra.Gateway()
	client.Transport.(*http.Transport).MaxIdleConnsPerHost = clients
	defer client.CloseIdleConnections()
	burst(ctx, client, "/write", clients) // starts the instances
	var plain, transactions []time.Duration
	failures := 0
	for range rounds {
		took, failed := burst(ctx, client, "/write", clients)
		if failed > 0 {
			return fmt.Errorf("%d plain updates failed", failed)
		}
		plain = append(plain, took)
		took, failed = burst(ctx, client, "/checkout", clients)
		transactions, failures = append(transactions, took), failures+failed
	}
	printCount("paths_transactions_failed", failures, rounds*clients)
	printRatio("paths_transactions_vs_updates", stats.Median(transactions), stats.Median(plain))

	began := time.Now()
	if _, err := fra.Exec(ctx, "sql", "exec", paths.StateFunction, "main",
		"CREATE TABLE large AS SELECT randomblob(1000000) FROM items LIMIT 60"); err != nil {
		return err
	}
	printResult("paths_commit_60mb_s", time.Since(began).Seconds())
	return measureDeadNodesLock(ctx, c.In["syd"], client)
}

func deployStock(ctx context.Context, m *cluster.Member) error {
	dir := filepath.Join(m.Dir, "stock")
	if err := errors.Join(
		os.MkdirAll(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(stockManifest), 0o644),
		os.WriteFile(filepath.Join(dir, "app.js"), []byte(stockApp), 0o644),
	); err != nil {
		return err
	}
	if _, err := m.Exec(ctx, "deploy", "--rollout", "all", dir); err != nil {
		return err
	}
	_, err := m.Exec(ctx, "sql", "exec", paths.StateFunction, "main", stockSchema)
	return err
}

// burst sends simultaneous requests, and returns the time until the last response.
func burst(ctx context.Context, client *http.Client, path string, requests int) (took time.Duration, failed int) {
	var failures atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for range requests {
		all.Go(func() {
			r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+paths.StateFunction+".lab"+path, nil) // the URL is valid
			resp, err := client.Do(r)
			if err == nil {
				_, err = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
			}
			if err != nil || resp.StatusCode != http.StatusOK {
				failures.Add(1)
			}
		})
	}
	all.Wait()
	return time.Since(began), int(failures.Load())
}

// measureDeadNodesLock kills a node while its `perigee sql shell` has a transaction open.
func measureDeadNodesLock(ctx context.Context, victim *cluster.Member, client *http.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	shell := victim.Command(ctx, "sql", "shell", paths.StateFunction, "main")
	in, errIn := shell.StdinPipe()
	out, errOut := shell.StdoutPipe()
	if err := errors.Join(errIn, errOut, shell.Start()); err != nil {
		cancel()
		return err
	}
	defer func() {
		cancel()
		_ = shell.Wait() // it has lost its node
	}()
	if _, err := io.WriteString(in, "BEGIN; UPDATE items SET stock = 1 WHERE id = 1 RETURNING 'holding';\n"); err != nil {
		return err
	}
	for printed := ""; !strings.Contains(printed, "holding"); {
		var b [256]byte
		n, err := out.Read(b[:])
		if err != nil {
			return fmt.Errorf("the shell ended after %q: %w", printed, err)
		}
		printed += string(b[:n])
	}
	victim.Kill()
	began := time.Now()
	for failed := 1; failed > 0; {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("no write succeeded: %w", err)
		}
		_, failed = burst(ctx, client, "/write", 1)
	}
	printResult("paths_dead_node_lock_s", time.Since(began).Seconds())
	return nil
}
