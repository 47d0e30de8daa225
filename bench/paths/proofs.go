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
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

func init() {
	register("proofs", measureProofs)
	register("local-sql", measureLocalSQL)
}

// proofApps read the database five times at /sql. The first also reads a bucket five times at /reads, and reads and then
// writes it at /update.
var proofApps = []struct{ language, file, code string }{
	{"js", "app.js", `export default async (request, env) => {
  const path = new URL(request.url).pathname, key = 'http://kv.state.internal/k';
  const send = async (init) => { if (!(await fetch(key, init)).ok) throw new Error('the bucket request failed'); };
  if (path === '/reads') for (let i = 0; i < 5; i++) await send();
  if (path === '/update') await send(), await send({ method: 'PUT', body: '1' });
  if (path === '/sql') for (let i = 0; i < 5; i++) await env.DB.prepare('SELECT n FROM t').first();
  return new Response('ok');
};
`},
	{"python", "app.py", `import sqlite3

def handler(request):
    db = sqlite3.connect('app.db')
    return {'rows': [db.execute('SELECT n FROM t').fetchall() for _ in range(5)]}
`},
	{"go", "main.go", `package main

import (
	"database/sql"
	"log"
	"net/http"

	_ "github.com/perigee-edge/perigee/guest/sql"
)

func main() {
	db, err := sql.Open("perigee", "main")
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for range 5 {
			if err := db.QueryRow("SELECT n FROM t").Scan(new(int)); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		}
	})))
}
`},
}

// measureProofs times requests with several operations. They run beside a primary in Frankfurt, whose voters are in Washington
// and Sydney. The floor is one round trip to the client's node, or to Washington for a client in Frankfurt.
func measureProofs(ctx context.Context, binary string) error {
	const work = 5 * time.Millisecond
	c, err := paths.StartState(ctx, binary, `reads = "strict"`, "fra", "wdc", "syd")
	if err != nil {
		return err
	}
	defer c.Close()
	fra, syd := c.In["fra"], c.In["syd"]
	far, near := c.Lab.RTT(fra.Node, syd.Node), c.Lab.RTT(fra.Node, c.In["wdc"].Node)
	if _, err := c.Bucket(ctx, "fra", http.MethodPut, "k", "1"); err != nil {
		return err
	}
	for i, app := range proofApps {
		if err := deployProofApp(ctx, c, app.file, app.code, "reads = \"strict\"\nplacement.prefer = [\"fra\"]"); err != nil {
			return err
		}
		rows := []struct {
			name, path string
			from       *cluster.Member
			floor      time.Duration
		}{
			{"five_sql_reads_far_" + app.language, "/sql", syd, far},
			{"five_reads_far", "/reads", syd, far},
			{"five_reads_at_primary", "/reads", fra, near},
			{"read_modify_write_far", "/update", syd, far},
		}
		if i > 0 {
			rows = rows[:1]
		}
		for _, r := range rows {
			took, err := medianGet(ctx, r.from, r.path)
			if err != nil {
				return err
			}
			printRatio("paths_"+r.name, took, r.floor+work)
		}
	}
	return nil
}

// measureLocalSQL times five queries with local reads in Sydney, which has a read replica of a primary in Frankfurt.
func measureLocalSQL(ctx context.Context, binary string) error {
	c, err := paths.StartState(ctx, binary, "", "fra", "ams", "par", "syd")
	if err != nil {
		return err
	}
	defer c.Close()
	syd := c.In["syd"]
	for _, app := range proofApps[1:] {
		if err := deployProofApp(ctx, c, app.file, app.code, "reads = \"local\"\nreads_cookie = true\nplacement.warm = { syd = 1 }"); err != nil {
			return err
		}
		var took time.Duration
		for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(time.Second) { // Sydney gets the code and the data meanwhile
			if took, err = medianGet(ctx, syd, "/sql"); err != nil {
				return err
			}
		}
		name := "paths_five_local_sql_reads_" + app.language
		printResult(name+"_ms", 1000*took.Seconds())
		printResult(name+"_round_trips", float64(took/c.Lab.RTT(c.In["fra"].Node, syd.Node)))
	}
	return nil
}

// deployProofApp deploys an app with some top-level keys, and creates its table.
func deployProofApp(ctx context.Context, c *paths.StateCluster, file, code, keys string) error {
	fra := c.In["fra"]
	dir := filepath.Join(fra.Dir, "proofs"+filepath.Ext(file))
	manifest := fmt.Sprintf("name = %q\nsource = %q\n%s\n[state.kv]\n[sql.main]\n", paths.StateFunction, file, keys)
	err := os.MkdirAll(dir, 0o755)
	switch filepath.Ext(file) {
	case ".js":
		manifest += `binding = "DB"`
	case ".py":
		manifest += `file = "app.db"`
	case ".go":
		manifest = "isolation = \"request\"\n" + manifest
		sdk, errPath := filepath.Abs("guest")
		const module = "module app\n\ngo 1.26\n\nrequire %[1]s v0.0.0\n\nreplace %[1]s => %s\n"
		err = errors.Join(err, errPath, os.WriteFile(filepath.Join(dir, "go.mod"), fmt.Appendf(nil, module, "github.com/perigee-edge/perigee/guest", sdk), 0o644))
	}
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(manifest), 0o644), os.WriteFile(filepath.Join(dir, file), []byte(code), 0o644)); err != nil {
		return err
	}
	if _, err := fra.Exec(ctx, "deploy", "--rollout", "all", dir); err != nil {
		return err
	}
	_, err = fra.Exec(ctx, "sql", "exec", paths.StateFunction, "main", "CREATE TABLE IF NOT EXISTS t AS SELECT 1 AS n")
	return err
}

// medianGet returns the median time of a request to a gateway. The first requests, which warm the function, do not count.
func medianGet(ctx context.Context, gateway *cluster.Member, path string) (time.Duration, error) {
	const warmUp, samples = 6, 11
	client := gateway.Gateway()
	defer client.CloseIdleConnections()
	var times []time.Duration
	for range warmUp + samples {
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+paths.StateFunction+".lab"+path, nil) // the URL is valid
		began := time.Now()
		resp, err := client.Do(r)
		if err != nil {
			return 0, err
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK {
			return 0, errors.Join(err, fmt.Errorf("GET %s: %s: %q", path, resp.Status, body))
		}
		times = append(times, time.Since(began))
	}
	return stats.Median(times[warmUp:]), nil
}
