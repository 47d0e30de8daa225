package processtest

import (
	"context"
	_ "embed"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/v8test"
)

//go:embed testdata/timers.js
var timersScript string

func countOf(t *testing.T, program *v8test.Program, name string) int {
	n, _ := strconv.Atoi(program.Get(t.Context(), "/count?"+name)) // a failed request counts as 0, and is repeated
	return n
}

// abandonStreams opens and leaves event streams until the program has seen that many.
func abandonStreams(t *testing.T, program *v8test.Program, path string, count int) {
	awaitV8(t, "the streams", func() bool {
		ctx, leave := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer leave()
		program.Get(ctx, path)
		return countOf(t, program, "streams") >= count
	})
}

func TestTimeoutsAndCallsOnV8OutliveTheTimeLimit(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, timersScript, echoPath, withShortTimeout)
	program.Get(t.Context(), "/limited")
	program.Get(t.Context(), "/later?4000")
	awaitV8(t, "the late call", func() bool { return countOf(t, program, "fired") == 1 })

	if got := program.Get(t.Context(), "/limited"); got != "/job" {
		t.Errorf("the limiter's job got %q", got)
	}
}

func TestForgottenPollerOnV8StopsBesideALimiter(t *testing.T) {
	t.Parallel()
	for path, streams := range map[string]int{"/enqueue": 1, "/write": 1, "/loop": 1, "/jitter": 1, "/throughLimiter": 1, "/withoutNews": 5, "/loopWithoutNews": 5} {
		t.Run(path[1:], func(t *testing.T) {
			t.Parallel()
			program := v8test.Start(t, timersScript, echoPath, withShortTimeout)
			abandonStreams(t, program, path, streams)
			awaitV8(t, "a warning", func() bool { return strings.Contains(program.Log(), "a repeating timer was stopped") })
			awaitV8(t, "the last poll", func() bool { return program.Get(t.Context(), "/quiet") == "true" })

			awaitV8(t, "a job of the limiter", func() bool { return program.Get(t.Context(), "/limited") == "/job" })
			if n := countOf(t, program, "streams"); n < streams {
				t.Errorf("the process was replaced: it has seen %d streams", n)
			}
		})
	}
}

func TestSharedPollerOnV8OutlivesItsListeners(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, timersScript, echoPath, withShortTimeout)
	abandonStreams(t, program, "/hub", 20)

	ticks := countOf(t, program, "ticks")
	awaitV8(t, "three seconds of ticks", func() bool { return countOf(t, program, "ticks") >= ticks+30 })
}

func TestTimersOnV8ExceedTheLimitOfWorkerd(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, timersScript, echoPath)
	if got := program.Get(t.Context(), "/timeouts?12000"); got != "undefined" {
		t.Fatal(got)
	}
	awaitV8(t, "all timeouts", func() bool { return countOf(t, program, "fired") >= 12000 })

	program.Get(t.Context(), "/limited")
	program.Get(t.Context(), "/intervals?1500")
	awaitV8(t, "a warning", func() bool { return strings.Contains(program.Log(), "more than 1000 behind") })
	if got := program.Get(t.Context(), "/limited"); got != "/job" {
		t.Errorf("the oldest interval is the limiter's, whose job got %q", got)
	}
	if n := countOf(t, program, "fired"); n != 12000 {
		t.Errorf("%d timeouts have fired, so some were not cleared", n)
	}
}

func TestSharedPollerOnV8ServesAListenerBesideEndedOnes(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, timersScript, echoPath, withShortTimeout)
	first, leave := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for i, ctx := range []context.Context{first, t.Context()} {
		clients.Go(func() { program.Get(ctx, "/carelessHub") })
		awaitV8(t, "the listener", func() bool { return countOf(t, program, "streams") > i })
	}
	leave()

	ticks := countOf(t, program, "ticks")
	awaitV8(t, "six seconds of ticks", func() bool { return countOf(t, program, "ticks") >= ticks+60 })
}

func TestCacheAndLimiterOnV8OutliveAnOverdueRequest(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, timersScript, echoPath, withShortTimeout)
	program.Get(t.Context(), "/count?fired") // starts the process
	ctx, leave := context.WithTimeout(t.Context(), time.Second)
	defer leave()
	program.Get(ctx, "/overdue")
	awaitV8(t, "all entries to expire", func() bool { return countOf(t, program, "fired") == 3 })

	for range 40 {
		program.Get(t.Context(), "/limited")
	}
	if countOf(t, program, "fired") != 3 {
		t.Errorf("the process was replaced: %s", program.Log())
	}
}

func TestHangingV8ProcessIsReplacedDespiteAnInterval(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, timersScript, echoPath, withShortTimeout)
	program.Get(t.Context(), "/intervals?1")
	program.Get(t.Context(), "/later?0")
	awaitV8(t, "the mark of this process", func() bool { return countOf(t, program, "fired") == 1 })

	awaitV8(t, "another process", func() bool {
		ctx, leave := context.WithCancel(t.Context()) // a deadline would stand for the time limit
		time.AfterFunc(300*time.Millisecond, leave)
		program.Get(ctx, "/hang")
		return program.Get(t.Context(), "/count?fired") == "0"
	})
}

func TestIdleLoopsOnV8AreLimited(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, timersScript, echoPath, withShortTimeout)
	program.Get(t.Context(), "/intervals?995")
	for range 10 {
		program.Get(t.Context(), "/idleLoop")
	}
	awaitV8(t, "a warning", func() bool { return strings.Contains(program.Log(), "more than 1000 behind") })
}

func TestFinishedWorkOnV8KeepsNothingOfItsRequest(t *testing.T) {
	t.Parallel()
	const script = `import { AsyncLocalStorage } from 'node:async_hooks';
	const state = new AsyncLocalStorage();
	const render = (ctx, rows) => state.run(rows, () => (ctx.waitUntil(Promise.resolve()), new WeakRef(rows)));
	export default { async fetch(request, env, ctx) {
		const rows = render(ctx, []);
		await scheduler.wait(1);
		try { new ArrayBuffer(Number.MAX_SAFE_INTEGER); } catch {} // see workerd/host/garbage.js
		return new Response(rows.deref() ? 'kept' : 'collected');
	} };`

	if got := v8test.Start(t, script, echoPath).Get(t.Context(), "/"); got != "collected" {
		t.Errorf("the request's state was %s", got)
	}
}
