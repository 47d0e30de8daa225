package runtime

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// Random values that a program's top-level code has drawn are part of its memory image, as is any pool or generator that
// a library has filled with them. A long-lived instance of such a program therefore runs that code itself. A request cannot:
// it would be slow, and a key from the top level would differ in each. The deploy refuses such a program instead.

// maxTimerLag is the age up to which a server may start from an image with timers. They stand still in the image, so after a
// failover or a crash, a job that was scheduled for midnight would be late by that age.
const maxTimerLag = time.Second

// startupResources is the host's part of a component that has started.
type startupResources struct {
	handles wasihttp.Handles
	files   *wasihttp.StartFiles // the files that a program created or opened
}

// skipAllPreloading tells a program that its optional startup work was discarded from the first step on.
const skipAllPreloading = "0 is not needed without a snapshot"

// keepsInstances reports whether the revision's instances serve many requests without a reset.
func (rev *revision) keepsInstances() bool { return rev.single || rev.spec.Isolation == "shared" }

// SharedRandomness returns the loaded revisions whose requests all start with the same random bytes, without the consent of
// their manifests. Each value is the source file that drew them, or "" if that is unknown.
func (r *Runtime) SharedRandomness() map[perigee.RevisionID]string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	modules := map[perigee.RevisionID]string{}
	for id, rev := range r.revisions {
		if rev.topLevelDraws.Secure && !rev.keepsInstances() {
			modules[id] = rev.topLevelDraws.Module
		}
	}
	return modules
}

// warnOfSharedNumbers names the modules whose results of Math.random are in the image. They are not refused, because a
// package's harmless label cannot be told from the seed of a generator.
func (q *invocation) warnOfSharedNumbers() {
	draws := q.rev.topLevelDraws
	if len(draws.Modules) == 0 || draws.Secure || q.rev.keepsInstances() {
		return
	}

	modules := cmp.Or(strings.Trim(strings.Join(draws.Modules, ", "), ", "), "the program")
	q.addStartupWarnings([]string{"Math.random is called while loading " + modules + ", so a generator that it seeds repeats its IDs in every request: " +
		`create the generator in the handler, or set isolation = "shared", or "image" if all requests may share the numbers`})
}

// needsOwnStartup reports whether the instance must not start from the revision's image.
func (q *invocation) needsOwnStartup() bool {
	draws := q.rev.topLevelDraws
	if q.rev.keepsInstances() && q.rev.command == nil { // A command has an image of its own.
		hasStaleTimers := !q.rev.timersSetAt.IsZero() && time.Since(q.rev.timersSetAt) > maxTimerLag
		return (len(draws.Modules) > 0 || hasStaleTimers) && !q.instance.Used()
	}
	return draws.Secure && q.resident != nil && q.resident.object != nil
}

// runOwnStartup starts the program in the invocation's instance, with the limits and services that it had for the image.
func (q *invocation) runOwnStartup(ctx context.Context) error {
	if err := q.instance.LeaveImage(); err != nil {
		return q.explainCrash(err, "during startup")
	}
	ctx, clock, stop := limitStartup(ctx, q.rev.startupLimit())
	defer stop()

	s := q.runtime.newStartup(q.rev, q.instance, clock)
	defer s.close()
	s.startsOneInstance = true
	ctx = s.bindContext(q.instance.Begin(ctx, 0)) // no fuel limit
	err := q.instance.Start(ctx)
	if err == nil {
		err = q.rev.hooks.start(ctx, s)
	}
	if err == nil {
		q.startup.files = s.component.TakeStartFiles()
		q.startup.handles, err = s.component.Handles()
	}
	if err != nil {
		return s.classifyError(ctx, err, "during startup")
	}
	return nil
}

// newStartup returns the invocation in which a guest initializes itself without a request.
func (r *Runtime) newStartup(rev *revision, i *sandbox.Instance, clock *startupClock) *invocation {
	q := newInvocation(r, rev, i, discardWriter{}, &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/"}})
	q.preparingImage, q.exchange.Await = true, clock.countWaits(q.exchange.Await)
	q.startup = startupResources{}
	return q
}
