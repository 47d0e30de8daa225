package runtime_test

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestResidentServerGivesUpItsMemoryOnlyWithoutReferencedTimers(t *testing.T) {
	const script = `
		import { setInterval } from 'node:timers';
		export default (request) => {
			const timer = setInterval(() => {}, 3600_000);
			if (request.url.endsWith('/unref')) timer.unref();
			return new Response('1');
		}`
	f, spec := newResidentFixture(t, 0), javaScriptSpec(t, script, source.Options{Single: true})
	spec.Isolation = "server"
	f.loadSpec("a", spec)
	f.expect("a", "working", "/timer", "1")
	f.expect("a", "idle", "/unref", "1")
	poll.Until(f, "the idle instance to be dropped", func() bool {
		f.runtime.DropIdleResident()
		return f.instances.Load() == 1
	})

	f.runtime.MakeUnused("working")
	if f.runtime.DropIdleResident() || len(f.lines) > 0 {
		t.Error("the instance with a timer was dropped, or the other has logged lost work")
	}
}

func TestPendingTimerOfAFinishedRequestIsLogged(t *testing.T) {
	const script = `
		import { createServer } from 'node:http';
		createServer((_, response) => {
			setTimeout(() => {}, 3600_000);
			response.end('1');
		}).listen(80)`
	f := newResidentFixture(t, 0)
	f.loadSpec("a", javaScriptSpec(t, script, source.Options{}))
	f.expect("a", "", "/", "1")
	f.awaitLine("has ended before its timers were due")
}
