package processtest

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/v8test"
)

// lookupScript takes the steps in its path, and then responds with the cached text.
const lookupScript = `const key = 'http://app.test/page';
const steps = {
	initialize: async () => void await caches.open('other'),
	call: () => fetch('http://origin.test/'),
	sleep: () => scheduler.wait(1),
	put: () => caches.default.put(key, new Response('own', { headers: { 'cache-control': 'max-age=60' } })),
	async poll() { while (!await caches.default.match(key)); },
};
export default { async fetch(request) {
	await steps[request.url.split('/').pop()]?.();
	return await caches.default.match(key) ?? new Response('miss');
} };`

func TestCacheOnV8CountsAsEmptyOnlyUntilARequestCouldKnowBetter(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"call", "sleep", "put", "poll"} {
		t.Run(step, func(t *testing.T) {
			var calls atomic.Int32
			program := v8test.Start(t, lookupScript, func(w http.ResponseWriter, _ *http.Request) {
				calls.Add(1)
				_, _ = io.WriteString(w, `{"status": 200, "headers": [], "varied": [], "stored": 0}`+"\nhit")
			})

			// The entry is stored just after the node has looked.
			program.IsCacheEmpty.Store(true)
			if got := program.Get(t.Context(), "/initialize"); got != "miss" || calls.Load() > 0 {
				t.Errorf("an immediate lookup: %q after %d calls", got, calls.Load())
			}
			if got := program.Get(t.Context(), "/"+step); got != "hit" {
				t.Errorf("a later lookup: %q", got)
			}
			if got := program.Get(t.Context(), "/initialize"); got != "hit" {
				t.Errorf("an immediate lookup in a process that has seen the entry: %q", got)
			}
		})
	}
}

func testV8Cache(t *testing.T, c cluster) {
	c.expect("rooms/cached", "miss without a call")
	c.expect("rooms/cached?store", "hit")

	// Only its object has seen this function's entry.
	c.deployWorker("stores", onV8, `objects.Room.bindings = ["ROOM"]`)
	c.get("fra-1", "stores/store")

	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://stores.localhost/cached", nil)
	r.Header.Set("Perigee-Call", "token tag  uncached")
	r.Header.Set("Perigee-Request-Id", "tag  uncached")
	resp, err := c.client("fra-1").Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); string(body) != "hit" {
		t.Errorf("a client that claims an empty cache got %q, %v", body, err)
	}
}
