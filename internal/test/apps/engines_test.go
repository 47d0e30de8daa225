package apps

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
)

// compareEngines deploys each JavaScript app and the manual's examples with and without runtime = "v8". Here the reference is
// Perigee's own WebAssembly engine, because the manual promises that the line changes only the speed.
func compareEngines(t *testing.T) {
	onV8 := newV8Suite(t)
	if quickOnly() {
		checkQuickApps(t, onV8)
		return
	}
	inWasm := newSuite(t)
	limits := loadLimits(t)

	for _, a := range slices.Concat(loadManualApps(t), loadApps(t)) {
		runsInWasm := a.Refused == "" && a.Missing == "" && a.isJavaScript()
		if runsInWasm && !a.hasOnlyClient() {
			t.Run(a.name, func(t *testing.T) { compareAppOnEngines(t, inWasm, onV8, a, limits[a.name]) })
		}
	}
}

// checkQuickApps saves the run in WebAssembly, and checks only the status and the text that each request expects.
func checkQuickApps(t *testing.T, onV8 *suite) {
	for _, a := range slices.Concat(loadManualApps(t), loadApps(t)) {
		if !a.QuickOnV8 {
			continue
		}
		t.Run(a.name, func(t *testing.T) {
			a.onV8 = true
			v8, err := onV8.deployOnEngine(t, a)
			check(t, err)

			for i, h := range v8.exercise(a.Requests) {
				if err := cmp.Or(h.first.err, serverFailure(h.repeated, h.afterLeaving), serverFailure(h.concurrent[:]...)); err != nil {
					t.Errorf("%q: %v", a.Requests[i].title(), err)
				}
			}
		})
	}
}

func compareAppOnEngines(t *testing.T, inWasm, onV8 *suite, a *app, limits appLimits) {
	v8App := *a
	v8App.onV8 = true
	v8, err := onV8.deployOnEngine(t, &v8App)
	if limits.Refused != "" {
		if err == nil || !strings.Contains(err.Error(), limits.Refused) {
			t.Errorf("the deploy on V8 should fail with %q, but ended with: %v", limits.Refused, err)
		}
		return
	}
	check(t, err)
	wasm, err := inWasm.deployOnEngine(t, a)
	check(t, err)

	// V8 may support what WebAssembly refuses.
	requests := slices.Concat(a.Requests, listProbes(t, a, wasm.client))
	requests = slices.DeleteFunc(requests, func(r request) bool { return r.perigeeOnly })

	var want, got []history
	var both sync.WaitGroup
	both.Go(func() { want = wasm.exercise(requests) })
	both.Go(func() { got = v8.exercise(requests) })
	both.Wait()

	known := limits.titles()
	differs := map[string]bool{}
	for i, r := range requests {
		problem := want[i].differenceTo(got[i])
		if problem == "" {
			continue
		}
		differs[r.title()] = true
		if !slices.Contains(known, r.title()) {
			t.Errorf("%q: %s", r.title(), problem)
		}
	}
	for _, title := range known {
		if !differs[title] {
			t.Errorf("%q is the same on both engines: remove it from %s", title, limitsFile)
		}
	}

	if t.Failed() {
		out, _ := onV8.perigee(onV8.nodeDir, "logs", a.name).CombinedOutput() // an error is part of the output
		t.Logf("function log on V8:\n%s", tail(deepFrames.ReplaceAllString(string(out), "$1")))
	}
}

func (r request) title() string { return cmp.Or(r.name, r.method()+" "+r.Path) }

// deployOnEngine deploys an app until the test ends. An error has the output of the deploy.
func (s *suite) deployOnEngine(t *testing.T, a *app) (*visitor, error) {
	a.prepare(t, s)
	s.startBackends(t, a)
	for name, value := range a.Secrets {
		set := s.perigee(a.projectDir(), "secret", "set", a.name, name)
		set.Stdin = strings.NewReader(value)
		if out, err := set.CombinedOutput(); err != nil {
			t.Fatalf("set the secret %s: %v\n%s", name, err, out)
		}
	}

	if out, err := s.perigee(a.projectDir(), "deploy", "--name", a.name, "--rollout", "all", "--timeout", patience.String()).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("deploy: %w\n%s", err, tail(string(out)))
	}
	t.Cleanup(func() { check(t, s.perigee(s.nodeDir, "rm", a.name).Run()) })

	_, mockPort, _ := net.SplitHostPort(s.mock)
	_, servicePort, _ := net.SplitHostPort(s.service)
	ports := strings.NewReplacer(":"+mockPort, ":MOCK", ":"+servicePort, ":SERVICE")
	return &visitor{client: newClient(t, a, s.gateway), ports: ports, heavy: a.Heavy}, nil
}
