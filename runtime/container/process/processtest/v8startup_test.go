package processtest

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/test/v8test"
)

const startupTimersScript = `
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const awaited = await sleep(1).then(() => 'slept', () => 'refused');

let cleared = 0, ticks = 0;
clearInterval(setInterval(() => cleared++, 1));
const interval = setInterval(() => ++ticks === 3 && clearInterval(interval), 1).unref().refresh();

export default {
  async fetch(request) {
    if (!request.url.endsWith('/ticks')) return new Response();
    while (ticks < 3) await sleep(10);
    await sleep(50);
    return new Response([awaited, cleared, ticks].join(' '));
  },
};`

func TestTopLevelCodeOnV8MaySetIntervals(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, startupTimersScript, echoPath)
	if got, want := program.Get(t.Context(), "/ticks"), "refused 0 3"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
