package project

import (
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// TestMeasuresPartsOfSlowRequests is a part of `make bench-dashboard`. Which part is the largest depends on the machine.
func TestMeasuresPartsOfSlowRequests(t *testing.T) {
	need.Benchmark(t)
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/origin-body" {
			w.(http.Flusher).Flush()
		}
		time.Sleep(400 * time.Millisecond)
		fmt.Fprint(w, "late")
	}))
	defer origin.Close()
	address := origin.Listener.Addr().String()
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"},
		Regions: []perigee.Region{"fra", "wdc", "syd"}, OutboundAllow: []string{address}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	s := objectSession{&session{t: t, cluster: cluster}}
	s.writeSlowApps(address)

	trials, wrong, unexplained := 0, 0, 0.0
	check := func(entry, worker *devcluster.Member, path, want string) {
		s.explain(entry, worker, path) // the first request may be slow for other reasons
		r := s.explain(entry, worker, path)
		t.Logf("%s%s took %.1f ms: %v", s.function, path, r.Millis, r.Parts)
		trials++
		if got := strings.TrimSpace(r.Parts[0].Kind + " " + r.Parts[0].Name); got != want {
			wrong++
			t.Errorf("the largest part is %s, want %s", got, want)
		}
		rest := r.Millis
		for _, p := range r.Parts {
			if p.Kind != "other" {
				rest -= p.Millis
			}
		}
		unexplained = max(unexplained, 100*math.Abs(rest)/r.Millis)
	}
	for _, app := range []struct {
		dir    string
		causes map[string]string
	}{
		{"javascript", map[string]string{"/query": "sql main", "/object": "object Sleeper"}},
		{"python", map[string]string{"/query": "transaction main", "/socket": "host " + address}},
		{"go", map[string]string{"/query": "sql main"}},
	} {
		s.deploy(app.dir, "")
		primary, others := s.awaitVoters()
		check(primary, primary, "/write", "replicas")
		check(primary, primary, "/loop", "compute")
		check(primary, primary, "/sleep", "timer")
		check(primary, primary, "/origin", "host "+address)
		check(primary, primary, "/origin-body", "host "+address)
		check(primary, primary, "/call", "function slow-js")
		for path, want := range app.causes {
			check(primary, primary, path, want)
		}
		check(others[0], primary, "/", "network")
		check(others[0], primary, "/sleep", "timer")
	}
	fmt.Printf("FIGURE request_parts_wrong_cause %d\nFIGURE request_parts_wrong_cause_trials %d\n", wrong, trials)
	fmt.Printf("FIGURE request_parts_unexplained_max_percent %.1f\n", unexplained)
	if unexplained > 10 {
		t.Errorf("no part explains %.0f %% of a request", unexplained)
	}
}

func (s objectSession) writeSlowApps(origin string) {
	inputs.Tree(s.t, "../../guest")
	guest, err := filepath.Abs("../../guest")
	s.check(err)
	archive, err := txtar.ParseFile("testdata/slow/causes.txtar")
	s.check(err)
	const query = "WITH RECURSIVE c(i) AS (SELECT n FROM t UNION ALL SELECT i + 1 FROM c LIMIT 1000000) SELECT count(*) FROM c"
	const manifest = `outbound = ["http://%s", "tcp://%[1]s", "fn:slow-js"]
placement.warm = { fra = 1, wdc = 1, syd = 1 }
sql.main.migrations = "migrations"
`
	tree := files{}
	for _, f := range archive.Files {
		tree[f.Name] = strings.NewReplacer("$GUEST", filepath.ToSlash(guest), "$ORIGIN", "http://"+origin, "$QUERY", query).Replace(string(f.Data))
		if dir, ok := strings.CutSuffix(f.Name, "/perigee.toml"); ok {
			tree[f.Name] += fmt.Sprintf(manifest, origin)
			tree[dir+"/migrations/1.sql"] = "CREATE TABLE t AS SELECT 0 AS n;"
		}
	}
	s.dir = tree.write(s.t)
}

// explain sends a request and looks it up, as `perigee tail --id` does.
func (s objectSession) explain(entry, worker *devcluster.Member, path string) (found *admin.Request) {
	client := s.cluster.Client(entry)
	defer client.CloseIdleConnections()
	r, err := http.NewRequest(http.MethodGet, "https://"+s.function+".localhost"+path, nil)
	s.check(err)
	r.Header.Set("Perigee-Prefer-Region", string(worker.Region()))
	resp, err := client.Do(r)
	s.check(err)
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); string(body) != "ok" {
		s.t.Fatalf("%s: %s %q, %v", path, resp.Status, body, err)
	}
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	poll.Until(s.t, "the record of the request", func() bool {
		l, err := entry.Client().LookupRequest(s.t.Context(), receipt.ID)
		s.check(err)
		found = l.Request
		return found != nil
	})
	return found
}
