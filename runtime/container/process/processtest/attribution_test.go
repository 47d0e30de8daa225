package processtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/v8test"
)

// callingScript makes one call for each segment of its path. It responds with its count of requests and the answers.
const callingScript = `let requests = 0;
export default { async fetch(request) {
	const answers = [++requests];
	for (const step of request.url.split('/').slice(3)) answers.push(await (await fetch('http://cart.state.internal/' + step)).text());
	return new Response(answers.join(' ').trim());
} };`

func TestLeasedReadOnV8HoldsBackOnlyResponsesThatCauseWrites(t *testing.T) {
	proofs := make(chan func(error), 1)
	program := v8test.Start(t, callingScript, func(_ http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/read":
			proofs <- scope.From(r.Context()).Leases.Add("primary")
		case "/fail":
			(<-proofs)(errors.New("deposed"))
		}
	})

	if got := program.Get(t.Context(), "/read") + program.Get(t.Context(), "/other"); got != "12" {
		t.Fatalf("clients during the proof: %q", got)
	}
	if got := program.Get(perigee.WithCall(t.Context(), 1, "caller"), "/fail"); !strings.Contains(got, "outdated data") {
		t.Errorf("another function after the proof has failed: %q", got)
	}
	if got := program.Get(t.Context(), "/other"); got != "1" {
		t.Errorf("the process was not replaced: %q", got)
	}
}

func TestProofOnV8LastsUntilAnotherRequestHasAnInput(t *testing.T) {
	programs := make(chan *v8test.Program, 1)
	program := v8test.Start(t, callingScript, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, scope.From(r.Context()).Inputs())
		if r.URL.Path == "/meanwhile" {
			(<-programs).Get(t.Context(), "/read")
		}
	})
	programs <- program

	if got, want := program.Get(t.Context(), "/read/read/meanwhile/read/read"), "1 1 1 1 2 2"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestExceptionsOnV8AreToldFromChosenStatuses(t *testing.T) {
	const script = `const routes = {
		throws() { throw new RangeError('on purpose'); },
		logs: () => (console.error(new Error('caught')), new Response(null, { status: 500 })),
		chooses: () => new Response('chosen', { status: 500 }),
		recovers: () => (console.error(new Error('caught')), new Response('recovered')),
		forgets() {},
		redirected: () => fetch('http://origin.test/'),
	};
	export default { fetch: (request) => routes[request.url.split('/').pop()]() };`
	program := v8test.Start(t, script, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://cart.state.internal/k", http.StatusFound)
	})

	for path, want := range map[string]string{
		"/throws":     "RangeError: on purpose",
		"/logs":       "Error: caught",
		"/chooses":    "chosen",
		"/recovers":   "recovered",
		"/forgets":    "TypeError: the handler returned Response.error() or a value that is not a Response",
		"/redirected": "TypeError: fetch failed: origin.test may not redirect to the internal host cart.state.internal",
	} {
		if got := program.Get(t.Context(), path); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestRequestOnV8LearnsThatItsClientHasLeft(t *testing.T) {
	const script = `export default { async fetch(request, env, ctx) {
		const left = new Promise((resolve) => request.signal.addEventListener('abort', resolve));
		ctx.waitUntil(left.then(() => fetch('http://origin.test/left', request)));
		await fetch('http://origin.test/waiting');
		await scheduler.wait(100_000);
	} };`
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	left := make(chan struct{})
	v8test.Start(t, script, func(_ http.ResponseWriter, r *http.Request) {
		leave()
		if r.URL.Path == "/left" {
			close(left)
		}
	}).Get(ctx, "/")

	select {
	case <-left:
	case <-time.After(30 * time.Second):
		t.Error("request.signal has not aborted")
	}
}
