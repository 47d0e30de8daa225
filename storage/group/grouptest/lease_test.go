package grouptest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/pagesql"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
)

const leaseRTT = 100 * time.Millisecond

// leaseWorld is three nodes with every kind of storage, on fake time. Its guests run on fra, the first primary.
type leaseWorld struct {
	*storagetest.Cluster
	t        *testing.T
	manifest perigee.Manifest
	state    *storagetest.Node
	sql      *sqldb.Service
	files    *pagefile.Service
	blobs    *blob.Service
}

func simulateLeases(t *testing.T, reads string, test func(*leaseWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w := &leaseWorld{t: t, manifest: perigee.Manifest{
			Name:  "shop",
			Reads: reads,
			State: map[string]perigee.Bucket{"cart": {}},
			SQL:   map[string]perigee.Database{"main": {}},
			Blobs: map[string]perigee.BlobStore{"files": {}},
		}}
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets delayed messages drain
		nodes := []perigee.NodeID{"ams", "par", "fra"}
		w.Cluster = storagetest.New(t, w.manifest, nodes...)
		w.Delay = func(_, _ perigee.NodeID) time.Duration { return leaseRTT / 2 }
		for _, id := range nodes {
			w.state = w.Start(id, func(groups *group.Service) func() {
				w.files = pagefile.New(pagefile.Config{Groups: groups, View: w.View, Logger: w.Logger})
				w.blobs = blob.New(blob.Config{Groups: groups, Self: viewtest.Claims(id), View: w.View, Full: w.CheckSpace, Logger: w.Logger})
				w.sql = sqldb.New(sqldb.Config{Self: viewtest.Claims(id), View: w.View, Groups: groups, Files: w.files.Set()})
				return w.sql.Close
			})
		}
		w.must(w.state.Groups.Found(t.Context(), "shop"))
		w.AwaitMajority("shop")
		w.must(w.guest().run("bucket PUT, blob PUT, sql CREATE TABLE t(n)"))
		time.Sleep(20 * time.Second) // the group sleeps
		test(w)
	})
}

func (w *leaseWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

type leaseGuest struct {
	*leaseWorld
	scope *scope.Scope
	ctx   context.Context
}

func (w *leaseWorld) guest() leaseGuest {
	s := &scope.Scope{Gated: true, Leases: &scope.Leases{}}
	w.t.Cleanup(s.Close)
	ctx := group.WithSession(scope.With(w.t.Context(), s), "shop", placement.StateCaller{}, false)
	group.SessionOf(ctx, "shop").ShareProofs("")
	group.SessionOf(ctx, "shop").AllowLeases()
	return leaseGuest{w, s, ctx}
}

// run takes steps that are separated by commas, and returns when a response could leave.
func (g leaseGuest) run(steps string) (err error) {
	for step := range strings.SplitSeq(steps, ", ") {
		switch kind, argument, _ := strings.Cut(step, " "); kind {
		case "bucket":
			err = g.send(g.state.TransportFor(&g.manifest, nil), argument, "cart.state.internal/k", "")
		case "blob":
			err = g.send(g.blobs.Transport(&g.manifest), argument, "files.blob.internal/k", "")
		case "sql":
			err = g.send(g.sql.Transport(&perigee.Revision{Manifest: g.manifest}), "POST", "main.sql.internal/run", fmt.Sprintf(`{"statements": [{"sql": %q}]}`, argument))
		case "file":
			err = g.runOnFile(argument)
		case "input":
			g.scope.NoteInput()
		case "post":
			err = g.scope.AwaitLeases(g.ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", step, err)
		}
	}
	return g.scope.AwaitOutput(g.ctx)
}

func (g leaseGuest) send(to http.RoundTripper, method, url, body string) error {
	resp, err := to.RoundTrip(httptest.NewRequestWithContext(g.ctx, method, "http://"+url, strings.NewReader(body)))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= 300 || strings.Contains(string(text), `"error"`) {
		return fmt.Errorf("%d %s", resp.StatusCode, text)
	}
	return err
}

func (g leaseGuest) runOnFile(sql string) error {
	session := g.files.NewSession(g.ctx, &g.manifest, pagedb.Options{})
	file, err := session.Open("main")
	g.must(err)
	conn, err := pagesql.Open(file)
	g.must(err)
	defer conn.Close()
	_, err = conn.Run(sql)
	return errors.Join(err, session.Close())
}

func (w *leaseWorld) expectRounds(what string, want int, f func() error) {
	w.t.Helper()
	began := time.Now()
	w.must(f())
	if took := time.Since(began); int(took/leaseRTT) != want {
		w.t.Errorf("%s took %v, want %d round trips", what, took, want)
	}
	time.Sleep(4 * time.Second)
}

var (
	leasedReads  = []string{"bucket GET", "blob GET", "sql SELECT * FROM t", "file SELECT * FROM t"}
	fencedWrites = []string{"bucket PUT", "blob PUT", "sql INSERT INTO t VALUES (1)", "file INSERT INTO t VALUES (1)"}
)

func TestLeaseSparesOnlyReadsTheirRoundTrip(t *testing.T) {
	const noChange = "DELETE FROM t WHERE n = 2"
	rounds := map[string]int{
		strings.Join(leasedReads, ", input, "):                0,
		"sql BEGIN DEFERRED, sql SELECT * FROM t, sql COMMIT": 0,

		"bucket GET, sql BEGIN IMMEDIATE, sql SELECT * FROM t, sql ROLLBACK":          1,
		"sql BEGIN DEFERRED, sql SELECT * FROM t, sql " + noChange + ", sql COMMIT":   1,
		"sql BEGIN DEFERRED, sql SELECT * FROM t, sql " + noChange + ", sql ROLLBACK": 1,
		"file BEGIN; SELECT * FROM t; " + noChange + "; COMMIT":                       1,
	}
	for i, read := range leasedReads {
		rounds[read], rounds[read+", post"], rounds[read+", "+fencedWrites[i]] = 0, 1, 1
		rounds[read+", sql "+noChange] = 1
	}
	simulateLeases(t, "", func(w *leaseWorld) {
		for steps, want := range rounds {
			g := w.guest()
			w.expectRounds(steps, want, func() error { return g.run(steps) })
			if got := group.SessionOf(g.ctx, "shop").QuorumRounds(); got != want {
				w.t.Errorf("%s counts %d rounds for placement, want %d", steps, got, want)
			}
		}
		for _, asWriter := range []bool{true, false} {
			session := w.files.NewSession(w.guest().ctx, &w.manifest, pagedb.Options{})
			file, err := session.Open("main")
			w.must(err)
			w.expectRounds(fmt.Sprint("a lock without a commit, from the start: ", asWriter), 1, func() error {
				_, err := file.Begin(asWriter)
				return errors.Join(err, file.Reserve(), session.Close())
			})
		}
		callee := w.guest()
		callee.ctx = perigee.WithCall(callee.ctx, 1, "shop")
		w.expectRounds("a callee", 1, func() error { return callee.run("bucket GET") })
	})
}

func TestStrictFunctionHasNoLease(t *testing.T) {
	simulateLeases(t, "strict", func(w *leaseWorld) {
		for _, read := range leasedReads {
			w.expectRounds(read, 1, func() error { return w.guest().run(read) })
		}
	})
}

func TestWriteAtAnotherPrimaryDependsOnTheProofOfEarlierReads(t *testing.T) {
	simulateLeases(t, "", func(w *leaseWorld) {
		for _, primary := range []perigee.NodeID{"ams", "fra"} {
			beforeMove := w.guest()
			w.must(beforeMove.run("bucket GET"))
			w.must(w.state.Groups.Move(w.t.Context(), group.KeyNamed("shop"), primary))
			for _, write := range fencedWrites {
				w.must(beforeMove.run(write))
				g := w.guest()
				finish := g.scope.Leases.Add("an earlier term")
				time.AfterFunc(time.Second, func() { finish(errors.New("deposed")) })
				if err := g.run(write); !strings.Contains(fmt.Sprint(err), "outdated data") {
					w.t.Errorf("%s at %s after a failed proof: %v", write, primary, err)
				}
			}
		}
	})
}

func TestObjectAcceptsSocketsUnderTheLeaseButProvesOtherAnswers(t *testing.T) {
	simulateLeases(t, "", func(w *leaseWorld) {
		groups := w.state.Groups
		objects := objectdb.New(objectdb.Config{Pages: w.files.Set(), Write: groups.Write, Logger: w.Logger})
		defer objects.Close()
		room, err := objects.Open(groups.ReplicaOf(w.View(), "shop"), objectdb.Ref{Namespace: "Room"}, objectdb.Options{})
		w.must(err)
		defer room.Close()
		w.expectRounds("accepting a socket", 0, func() error { return room.AcceptTicket().Wait(w.t.Context()) })
		w.expectRounds("an answer in the same turn", 1, func() error {
			room.AcceptTicket()
			return room.Ticket().Wait(w.t.Context())
		})
	})
}
