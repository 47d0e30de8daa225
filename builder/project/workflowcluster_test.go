package project

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// stepOrigin counts the requests of steps by path. It answers /held/ID only once the test has released that ID.
type stepOrigin struct {
	mu       sync.Mutex
	counts   map[string]int
	released sync.Map
}

func (o *stepOrigin) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	o.mu.Lock()
	o.counts[r.URL.Path]++
	o.mu.Unlock()

	for strings.HasPrefix(r.URL.Path, "/held/") && r.Context().Err() == nil {
		if _, ok := o.released.Load(path.Base(r.URL.Path)); ok {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (o *stepOrigin) count(step, id string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts["/"+step+"/"+id]
}

type workflowSession struct {
	objectSession
	origin  *stepOrigin
	primary *devcluster.Member
	others  []*devcluster.Member
}

func TestWorkflowsKeepTheirGuaranteesOnCluster(t *testing.T) {
	need.Long(t)
	origin := &stepOrigin{counts: map[string]int{}}
	server := httptest.NewServer(origin)
	defer server.Close()
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"}, NoLatency: true,
		Regions: []perigee.Region{"fra", "ams", "par"}, OutboundAllow: []string{server.Listener.Addr().String()}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	archive, err := txtar.ParseFile("testdata/resident/workflows.txtar")
	if err != nil {
		t.Fatal(err)
	}
	tree := files{}
	for _, f := range archive.Files {
		tree[f.Name] = strings.ReplaceAll(string(f.Data), "$ORIGIN", server.URL)
	}
	dir := tree.write(t)
	(&session{t: t, cluster: cluster, dir: dir}).deploy("flows", "")

	for _, test := range []struct {
		name string
		run  func(workflowSession)
	}{
		{"each step has its own limits", workflowSession.limitsApplyToSteps},
		{"inner steps belong to their callers", workflowSession.innerStepsBelongToCallers},
		{"a crash after a step keeps its result", workflowSession.crashKeepsFinishedStep},
		{"a long computation after a step keeps its result", workflowSession.computationKeepsFinishedStep},
		{"sleeping instances are listed, and share no variables", workflowSession.sleepersAreSeparate},
		{"finished instances go", workflowSession.retentionEnds},
		{"a deploy lets a step finish", workflowSession.deployWaits},
		{"a move lets a step finish", workflowSession.moveWaits},
		{"a kill costs no attempt", workflowSession.killRepeatsOnlyTheRunningStep},
		{"a drain lets a step finish", workflowSession.drainWaits},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := workflowSession{objectSession: objectSession{&session{t: t, cluster: cluster, dir: dir, function: "flows"}}, origin: origin}
			defer func() {
				if t.Failed() {
					s.printLog()
				}
			}()
			s.primary, s.others = s.awaitVoters()
			test.run(s)
		})
	}
}

func (s workflowSession) do(path string) {
	s.t.Helper()
	if got := s.bodyOf(s.others[0], http.MethodPost, path); got != "ok" {
		s.t.Fatalf("%s: %s", path, got)
	}
}

func (s workflowSession) awaitStep(step, id string, count int) {
	s.t.Helper()
	poll.Until(s.t, "the step "+step+" of "+id, func() bool { return s.origin.count(step, id) >= count })
}

// expectEnd waits for an instance to end, and checks its status and its output or error.
func (s workflowSession) expectEnd(id string, wants ...string) {
	s.t.Helper()
	var got string
	poll.Within(s.t, 2*time.Minute, "the end of "+id, func() bool {
		got = s.get(s.others[0], "/status/"+id)
		return strings.HasPrefix(got, "complete") || strings.HasPrefix(got, "errored")
	})
	for _, want := range wants {
		s.contains(id, got, want)
	}
}

func (s workflowSession) expectCalls(id string, wants map[string]int) {
	s.t.Helper()
	for step, want := range wants {
		if got := s.origin.count(step, id); got != want {
			s.t.Errorf("the step %s of %s has run %d times, want %d", step, id, got, want)
		}
	}
}

// holdStep starts an instance, and returns when it is in its second step.
func (s workflowSession) holdStep(id string) {
	s.do("/create/" + id)
	s.awaitStep("held", id, 1)
}

// releaseLate lets the step go on after the time for which other objects are kept.
func (s workflowSession) releaseLate(id string, after time.Duration) {
	time.AfterFunc(after, func() { s.origin.released.Store(id, true) })
}

func (s workflowSession) limitsApplyToSteps() {
	for _, id := range []string{"many", "spin", "spinOutside", "pages", "hoard"} {
		s.do("/create/" + id)
	}
	s.expectEnd("many", "complete done")
	s.expectEnd("spin", "complete WorkflowInternalError", "fuel")
	s.expectEnd("spinOutside", "errored", "fuel")
	s.expectEnd("pages", "complete done")
	s.expectEnd("hoard", "complete attempt 2")
	s.expectCalls("many", map[string]int{"many": 120})
	s.expectCalls("spin", map[string]int{"spin": 2})
	s.contains("the log", s.log(), "[job/many] all done")
}

func (s workflowSession) innerStepsBelongToCallers() {
	s.do("/create/plainAwaits")
	s.do("/create/queue")
	s.expectEnd("plainAwaits", "complete a,b")
	s.expectCalls("plainAwaits", map[string]int{"a": 1, "b": 1})
	s.expectEnd("queue", "errored", "a queue that steps share")
	s.expectCalls("queue", map[string]int{"a1": 1, "a2": 1, "b1": 1, "b2": 0})
}

func (s workflowSession) crashKeepsFinishedStep() {
	for _, id := range []string{"spinAfter", "spinAfter-wait"} {
		s.do("/create/" + id)
		s.expectEnd(id, "errored", "fuel")
		s.expectCalls(id, map[string]int{"a": 1})
	}
}

func (s workflowSession) computationKeepsFinishedStep() {
	limits := func(m *perigee.Manifest) {
		m.Limits.Fuel = 1e12
		m.Limits.Timeout = perigee.Duration(2 * time.Minute)
		m.Env["VERSION"] = "slow"
	}
	if text := s.deployError("flows", limits); text != "" {
		s.t.Fatal(text)
	}
	s.expect([]string{"POLL", "/version"}, "200 slow")

	// Unlike /create, this does not ask the busy instance for its status.
	_, err := s.primary.Client().ControlWorkflow(s.t.Context(), "flows", "job", "slowAfter", "create", admin.WorkflowCommand{})
	s.check(err)
	poll.Within(s.t, 2*time.Minute, "the step after the computation", func() bool { return s.origin.count("b", "slowAfter") > 0 })
	s.expectCalls("slowAfter", map[string]int{"a": 1})

	s.deploy("flows", "")
	s.expect([]string{"POLL", "/version"}, "200 1")
}

// awaitListed waits until the index has a status for an instance.
func (s workflowSession) awaitListed(id, status string) {
	s.t.Helper()
	poll.Until(s.t, "the listing of "+id+" as "+status, func() bool {
		page, err := s.primary.Client().WorkflowInstances(s.t.Context(), "flows", "job", url.Values{"status": {status}})
		return err == nil && slices.ContainsFunc(page.Instances, func(i admin.WorkflowSummary) bool { return i.ID == id })
	})
}

func (s workflowSession) sleepersAreSeparate() {
	for _, id := range []string{"nap-1", "nap-2", "nap-3", "nap-4"} {
		s.do("/create/" + id)
		s.awaitListed(id, "waiting")
		s.expectCalls(id, map[string]int{"visit1": 1})
	}
}

func (s workflowSession) retentionEnds() {
	s.do("/create/quick/3000")
	s.contains("a second create", s.get(s.primary, "/create/quick"), "instance.already_exists")
	poll.Until(s.t, "the removal", func() bool { return s.get(s.primary, "/status/quick") == "instance.not_found" })
}

func (s workflowSession) deployWaits() {
	s.do("/create/race")
	s.do("/event/race/first")
	s.awaitStep("decided", "race", 1)
	s.do("/create/nested")
	s.awaitListed("nested", "waiting")
	s.holdStep("held-deploy")
	s.awaitListed("held-deploy", "running")

	if text := s.deployError("flows", func(m *perigee.Manifest) { m.Env["VERSION"] = "2" }); text != "" {
		s.t.Fatal(text)
	}
	s.expect([]string{"POLL", "/version"}, "200 2")
	s.contains("the status during the deploy", s.get(s.primary, "/status/held-deploy"), "running")
	s.releaseLate("held-deploy", 3*time.Second)
	s.expectEnd("held-deploy", "complete a1v1,held1v1,b1v2")
	s.expectCalls("held-deploy", map[string]int{"a": 1, "held": 1, "b": 1})

	// Both sides of the race have ended by now, and the replay must not change its winner.
	s.do("/event/race/second")
	s.expectEnd("race", "complete event")

	s.do("/event/nested/next")
	s.expectEnd("nested", "complete a1,b1,a2,b2 last")
	s.expectCalls("nested", map[string]int{"a1": 1, "b1": 1, "a2": 1, "b2": 1})
}

func (s workflowSession) moveWaits() {
	s.holdStep("held-move")
	s.releaseLate("held-move", 6*time.Second)
	s.check(s.primary.Client().MoveState(s.t.Context(), "flows", s.others[1].ID()))
	s.expectEnd("held-move", "complete a1")
	s.expectCalls("held-move", map[string]int{"a": 1, "held": 1, "b": 1})
}

func (s workflowSession) killRepeatsOnlyTheRunningStep() {
	s.holdStep("held-kill")
	s.check(s.primary.Kill())
	s.awaitStep("held", "held-kill", 2)
	s.releaseLate("held-kill", 0)
	s.expectEnd("held-kill", "complete a1", "held1")
	s.check(s.cluster.Restart(s.t.Context(), s.primary))
	s.expectCalls("held-kill", map[string]int{"a": 1, "held": 2, "b": 1})
}

func (s workflowSession) drainWaits() {
	s.holdStep("held-drain")
	s.releaseLate("held-drain", 4*time.Second) // within the drain timeout of a development cluster
	s.check(s.primary.Stop())
	s.expectEnd("held-drain", "complete a1")
	s.expectCalls("held-drain", map[string]int{"a": 1, "held": 1, "b": 1})
}
