package plainserver

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// The servers in testdata/lasting rely on being one process. They call /clear over TCP before they listen, and have these paths:
//
//	/login        counts the logins in memory
//	/signup       responds, and then calls /mail
//	/connections  calls /row on 300 connections at once
//	/events       begins an event stream, calls /hold, and ends it

var lastingSources = map[string]string{"Go": `source = "main.go"`, "JavaScript": `source = "server.mjs"`}

func TestServerKeepsItsMemoryAndItsWorkByDefault(t *testing.T) {
	need.Long(t)
	cluster := startNode(t)
	for language, source := range lastingSources {
		t.Run(language, func(t *testing.T) {
			s := &server{t: t, cluster: cluster, origin: startOrigin(t)}
			s.deploy(s.copyProject("lasting"), source)
			s.awaitCalls("/clear", 1)
			s.expectLogins(1, 2, 3)
			s.get("/signup")
			s.awaitCalls("/mail", 1)
			s.get("/connections")
			s.awaitCalls("/row", 300)
			s.awaitCalls("/clear", 1)
			if language == "Go" {
				s.checkTrailer()
			}

			stream := s.open("/events")
			s.awaitCalls("/hold", 1)
			s.deploy(s.copyProject("lasting"), source, `env.EDITION = "2"`)
			poll.Within(t, patience, "the new instance", func() bool { return s.get("/login") == "1" })
			s.origin.release()
			if events, err := io.ReadAll(stream.Body); string(events) != "first last" || err != nil {
				t.Errorf("a stream that a deploy has overtaken got %q, %v", events, err)
			}
			s.awaitCalls("/clear", 2)
		})
	}
}

func TestServerFailsOverWithTwoNodesAndStaysThere(t *testing.T) {
	need.Long(t)
	cluster := startNode(t, "ams")
	for language, source := range lastingSources {
		t.Run(language, func(t *testing.T) {
			s := &server{t: t, cluster: cluster, origin: startOrigin(t)}
			s.deploy(s.copyProject("lasting"), source)
			s.awaitLoadedEverywhere()
			for i, m := range cluster.Members() {
				s.client = cluster.Client(m)
				s.expectLogins(i + 1)
			}
			s.awaitCalls("/clear", 1)

			serving, standby := s.servingAndStandby()
			s.must(serving.Kill())
			s.client = cluster.Client(standby)
			s.awaitCalls("/clear", 2) // it starts without a request
			s.expectLogins(1)

			s.must(cluster.Restart(t.Context(), serving))
			s.awaitLoadedEverywhere()
			s.client = cluster.Client(serving)
			s.expectLogins(2)
			s.awaitCalls("/clear", 2)
		})
	}
}

func TestGatewaysServeTheFilesOfAServer(t *testing.T) {
	need.Long(t)
	t.Run("JavaScript", func(t *testing.T) {
		s := &server{t: t, cluster: startNode(t, "syd"), origin: startOrigin(t)}
		s.deploy(s.copyProject("lasting"), lastingSources["JavaScript"], `files = "public"`)
		s.awaitLoadedEverywhere()
		_, standby := s.servingAndStandby()
		s.client = s.cluster.Client(standby)
		poll.Within(t, patience, "the gateway's own copy", func() bool {
			return strings.Contains(s.open("/site.css").Header.Get("Perigee-Receipt"), "reason=cached")
		})
	})
}

func TestNothingFailsSilentlyIfMemoryIsReset(t *testing.T) {
	need.Long(t)
	cluster := startNode(t)
	for language, source := range lastingSources {
		t.Run(language, func(t *testing.T) {
			s := &server{t: t, cluster: cluster, origin: startOrigin(t), liveIsolation: "request"}
			if err := s.tryDeploy(s.copyProject("lasting"), source); err == nil || !strings.Contains(err.Error(), "runs again in every request") {
				t.Errorf("a startup that connects in every request: %v", err)
			}

			s.deploy(s.copyProject("lasting"), source, perRequest)
			s.get("/signup")
			s.awaitCalls("/mail", 1)
		})
	}

	t.Run("Deno", func(t *testing.T) {
		const program = `Deno.serve(async (request) => {
			const call = (path) => fetch(Deno.env.get('ORIGIN') + path).then((response) => response.text());
			if (request.url.endsWith('/signup')) setTimeout(() => call('/mail'), 200);
			if (request.url.endsWith('/pay')) {
				await call('/charge');
				await new Promise((resolve) => setTimeout(resolve, 200));
				await call('/record');
			}
			return new Response('ok');
		});`
		s, dir := &server{t: t, cluster: cluster, origin: startOrigin(t)}, t.TempDir()
		s.must(os.WriteFile(filepath.Join(dir, "main.js"), []byte(program), 0o600))
		s.deploy(dir, `source = "main.js"`)
		s.checkDepartingClient()
		s.get("/signup")
		s.awaitCalls("/mail", 1)
	})

	t.Run("Vercel", func(t *testing.T) {
		const program = `export const config = { runtime: 'edge' };
		export default async (request) => {
			if (!request.url.endsWith('/pay')) return new Response('ok');
			await fetch(process.env.ORIGIN + '/charge');
			await new Promise((resolve) => setTimeout(resolve, 200));
			return fetch(process.env.ORIGIN + '/record');
		};`
		s, dir := &server{t: t, cluster: cluster, origin: startOrigin(t)}, t.TempDir()
		s.must(os.WriteFile(filepath.Join(dir, "main.js"), []byte(program), 0o600))
		s.deploy(dir, `source = "main.js"`)
		s.checkDepartingClient()
	})
}

func (s *server) expectLogins(counts ...int) {
	s.t.Helper()
	for _, want := range counts {
		resp := s.open("/login")
		if got, err := io.ReadAll(resp.Body); string(got) != fmt.Sprint(want) {
			s.t.Errorf("login %d was counted as %q, %v (%s)", want, got, err, resp.Header.Get("Perigee-Receipt"))
		}
	}
}

// awaitCalls waits until a path has been called so often, and fails if it has been called more often.
func (s *server) awaitCalls(path string, want int) {
	s.t.Helper()
	poll.Within(s.t, patience, fmt.Sprint(want, " calls of ", path), func() bool { return s.origin.calls(path) >= want })
	if got := s.origin.calls(path); got != want {
		s.t.Errorf("%s was called %d times, want %d", path, got, want)
	}
}

func (s *server) checkTrailer() {
	resp := s.open("/trailer")
	if _, err := io.ReadAll(resp.Body); err != nil || resp.Trailer.Get("Grpc-Status") != "0" {
		s.t.Errorf("got the trailers %v, %v", resp.Trailer, err)
	}
}

func (s *server) open(path string) *http.Response {
	resp, err := s.client.Get(s.url + path)
	s.must(err)
	s.t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// awaitLoadedEverywhere waits until every node knows that both have loaded the function, and that one is a standby.
func (s *server) awaitLoadedEverywhere() {
	for _, m := range s.cluster.Members() {
		poll.Within(s.t, patience, "a loaded standby", func() bool {
			status, _, err := m.Client().Function(s.t.Context(), s.name())
			return err == nil && status.Ready() && len(status.Replicas) == 2 && status.Replicas[0].Stopped != status.Replicas[1].Stopped
		})
	}
}

func (s *server) servingAndStandby() (serving, standby *devcluster.Member) {
	members := slices.Clone(s.cluster.Members())
	view := members[0].View()
	if view.Observed.Nodes[members[0].ID()].Stopped[view.Desired.Functions[s.name()].Live.ID] > 0 {
		slices.Reverse(members)
	}
	return members[0], members[1]
}
