package project

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestEventsOfAnInstanceShareNoTransaction(t *testing.T) {
	need.Long(t)
	waiting := make(chan func(), 100)
	origin := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		proceed := make(chan struct{})
		waiting <- func() { close(proceed) }
		select {
		case <-proceed:
		case <-r.Context().Done():
		}
	}))
	defer origin.Close()
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"}, NoLatency: true,
		Regions: []perigee.Region{"fra"}, OutboundAllow: []string{origin.Listener.Addr().String()}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	type checks []func(eventSession)
	always := checks{eventSession.rollbackKeepsOtherWrites, eventSession.abandonedTransactionEnds}
	attributed := append(checks{eventSession.readsStayOutside, eventSession.transactionsTakeTurns, eventSession.outboundLimitGrows}, always...)
	script := append(checks{eventSession.messagesStayApart, eventSession.backgroundWorkKeepsItsTransaction, eventSession.leftOverWorkStaysApart}, attributed...)
	sessions := append(checks{eventSession.sharedHandleRefusesTransactions, eventSession.transactionFollowsItsSession}, script...)
	for _, c := range []struct {
		name, dir, isolation string
		paths                map[string]checks
	}{
		{"shared", "js", "shared", map[string]checks{"/": append(checks{eventSession.leftOverWorkStaysApart}, always...)}},
		{"single", "js", "single", map[string]checks{"/": sessions}},
		{"objects", "js", "request", map[string]checks{"/object": sessions, "/rpc": attributed, "/": append(checks{eventSession.messagesStayApart, eventSession.loneRequestMayUseTheBinding}, always...)}},
		// These send what the programs of release 0.4 do.
		{"single-untracked", "js", "single", map[string]checks{"/": append(checks{eventSession.ambiguousBeginFails}, always...)}},
		{"objects-untracked", "js", "request", map[string]checks{"/object": always, "/rpc": append(checks{eventSession.ambiguousBeginFails}, always...)}},
		{"python", "python", "single", map[string]checks{"/": append(checks{eventSession.takenConnectionFails, eventSession.transactionEndsWithLastTask, eventSession.outboundLimitGrows}, always...)}},
		{"server", "js", "server", map[string]checks{"/": sessions}},
		{"go", "go", "single", map[string]checks{"/": attributed, "/tx": attributed}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := eventSession{objectSession{&session{t: t, cluster: cluster, dir: eventPrograms(t, c.name, c.isolation, origin.URL)}}, "/", waiting}
			defer func() {
				if t.Failed() {
					s.printLog()
				}
			}()
			s.deploy(c.dir, "")
			s.do("CREATE TABLE t(n)", "ok")
			for path, checks := range c.paths {
				s.path = path
				for _, check := range checks {
					s.write("DELETE FROM t")
					check(s)
				}
			}
		})
	}
}

func eventPrograms(t *testing.T, name, isolation, origin string) (dir string) {
	archive, err := txtar.ParseFile("testdata/resident/events.txtar")
	if err != nil {
		t.Fatal(err)
	}
	inputs.Tree(t, "../../guest")
	guest, err := filepath.Abs("../../guest")
	if err != nil {
		t.Fatal(err)
	}
	mentioned, objects, tree := "BEGIN", "", files{}
	if strings.HasSuffix(name, "untracked") {
		mentioned = ""
	}
	if strings.HasPrefix(name, "objects") {
		objects = `objects.Room.bindings = ["ROOMS"]`
	}
	values := strings.NewReplacer("$NAME", name, "$ISOLATION", isolation, "$ORIGIN", origin, "$GUEST", filepath.ToSlash(guest), "$MENTIONED", mentioned, "$OBJECTS", objects)
	for _, f := range archive.Files {
		tree[f.Name] = values.Replace(string(f.Data))
	}
	return tree.write(t)
}

// eventSession sends steps to a program of events.txtar.
type eventSession struct {
	objectSession
	path    string
	waiting chan func() // has the function that ends each step "wait"
}

const (
	listRows = "SELECT printf('[%s]', group_concat(n)) FROM t"
	declined = "BEGIN|INSERT INTO t VALUES ('declined')|wait|ROLLBACK"
	paid     = "INSERT INTO t VALUES ('paid')"
)

func (s eventSession) start(steps string) <-chan string {
	answer := make(chan string, 1)
	go func() { answer <- s.get(s.cluster.Members()[0], s.path+"?steps="+url.QueryEscape(steps)) }()
	return answer
}

func (s eventSession) finish(answer <-chan string, want string) {
	s.t.Helper()
	if got := <-answer; !strings.Contains(got, want) {
		s.t.Fatalf("%s: got %q, want %q", s.path, got, want)
	}
}

func (s eventSession) do(steps, want string) {
	s.t.Helper()
	s.finish(s.start(steps), want)
}

// write repeats the steps while the database is locked.
func (s eventSession) write(steps string) {
	s.t.Helper()
	s.finishWrite(s.start(steps), steps)
}

func (s eventSession) finishWrite(answer <-chan string, steps string) {
	s.t.Helper()
	got := <-answer
	poll.Until(s.t, "the write lock", func() bool {
		locked := strings.Contains(got, "database is locked")
		if locked {
			got = <-s.start(steps)
		}
		return !locked
	})
	if got != "ok" {
		s.t.Fatalf("%s: %s: %s", s.path, steps, got)
	}
}

func (s eventSession) awaitWait() (proceed func()) {
	s.t.Helper()
	select {
	case proceed = <-s.waiting:
	case <-time.After(time.Minute):
		s.t.Fatalf("%s: the program has not reached its step wait", s.path)
	}
	return proceed
}

func (s eventSession) rollbackKeepsOtherWrites() {
	first := s.start(declined)
	proceed := s.awaitWait()
	second := s.start(paid)
	time.Sleep(200 * time.Millisecond) // A write that waits shows nothing. If it is late, the check passes too.
	proceed()
	s.finish(first, "ok")
	s.finishWrite(second, paid)
	s.do(listRows, "[paid]")
}

func (s eventSession) abandonedTransactionEnds() {
	s.do("BEGIN|INSERT INTO t VALUES ('abandoned')", "ok")
	s.write(paid)
	s.do(listRows, "[paid]")
}

func (s eventSession) readsStayOutside() {
	first := s.start(declined)
	proceed := s.awaitWait()
	s.do(listRows, "[]")
	proceed()
	s.finish(first, "ok")
}

// There are more transactions than one request may have outbound calls.
func (s eventSession) transactionsTakeTurns() {
	const steps = "BEGIN|INSERT INTO t SELECT count(*) FROM t|COMMIT"
	var answers []<-chan string
	for range 24 {
		answers = append(answers, s.start(steps))
	}
	for _, answer := range answers {
		s.finishWrite(answer, steps)
	}
	s.do("SELECT printf('%d rows', count(DISTINCT n)) FROM t", "24 rows")
}

func (s eventSession) outboundLimitGrows() {
	for range 24 {
		defer s.finish(s.start("wait"), "ok")
		defer s.awaitWait()()
	}
}

func (s eventSession) messagesStayApart() {
	c := s.connectTo(s.cluster.Members()[0], s.path)
	c.send(declined)
	proceed := s.awaitWait()
	for i := range 3 {
		c.send(fmt.Sprintf("INSERT INTO t VALUES (%d)", i))
	}
	c.send(listRows).expect("[]")
	proceed()
	c.expect("ok").expect("ok").expect("ok").expect("ok").send(listRows).expect("[0,1,2]")
}

func (s eventSession) backgroundWorkKeepsItsTransaction() {
	s.do("BEGIN|"+paid+"|background|wait|COMMIT", "ok")
	proceed := s.awaitWait()
	time.Sleep(1200 * time.Millisecond) // longer than an abandoned transaction lasts
	proceed()
	poll.Until(s.t, "the commit", func() bool { return <-s.start(listRows) == "[paid]" })
}

func (s eventSession) leftOverWorkStaysApart() {
	s.do("BEGIN|leave|INSERT INTO t VALUES ('late')", "ok")
	s.do("BEGIN|"+paid+"|resume|COMMIT", "the transaction was rolled back")
	s.do(listRows, "[paid]")
}

func (s eventSession) ambiguousBeginFails() {
	first := s.start("wait|" + paid)
	proceed := s.awaitWait()
	s.do("BEGIN", "several running requests")
	proceed()
	s.finish(first, "ok")
}

func (s eventSession) takenConnectionFails() {
	c := s.connectTo(s.cluster.Members()[0], s.path)
	c.send("BEGIN|" + paid).expect("ok")
	s.do("DELETE FROM t", "another request has a transaction open")
	c.send("COMMIT|" + listRows).expect("[paid]")
}

// The first wait lets the request end before the transaction begins.
func (s eventSession) transactionEndsWithLastTask() {
	for _, steps := range []string{"INSERT INTO t VALUES ('abandoned')|wait", paid + "|wait|COMMIT"} {
		s.do("task|wait|BEGIN|"+steps, "ok")
		s.awaitWait()()
		s.awaitWait()()
		s.write("DELETE FROM t WHERE 0")
	}
	s.do(listRows, "[paid]")
}

func (s eventSession) sharedHandleRefusesTransactions() {
	s.do("keep", "ok")
	for _, steps := range []string{"binding|BEGIN", "binding|/**/ SAVEPOINT a", "binding|BEGIN; INSERT INTO t VALUES ('open')", "kept|BEGIN"} {
		s.do(steps, "env.DB.withSession()")
	}
	s.do("binding|BEGIN; INSERT INTO t VALUES ('failed'); SELECT missing; COMMIT", "no such column")
	s.do("binding|BEGIN; "+paid+"; COMMIT", "ok")
	s.do(listRows, "[paid]")
}

// The save has the async context of the transaction's request, and the second request has its handle.
func (s eventSession) transactionFollowsItsSession() {
	first := s.start("keep|BEGIN|save|" + paid + "|wait|ROLLBACK|resume")
	proceed := s.awaitWait()
	s.do("kept|INSERT INTO t VALUES ('declined')", "another request has a transaction open")
	proceed()
	s.finishWrite(first, paid)
	s.do(listRows, "[paid]")
}

func (s eventSession) loneRequestMayUseTheBinding() {
	s.do("binding|BEGIN|"+paid+"|ROLLBACK|"+listRows, "[]")
}
