package replica

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/v8test"
)

func TestLeaseTrialsOnV8(t *testing.T) {
	const script = `export default { fetch: () => fetch('http://cart.state.internal/') };`
	wanted, scopes := make(chan struct{}), make(chan *scope.Scope)
	program := v8test.Start(t, script, func(_ http.ResponseWriter, r *http.Request) { scopes <- scope.From(r.Context()) })

	// The process runs in real time, and is replaced after each failed proof. The simulated time stops during a request.
	var client sync.WaitGroup
	defer client.Wait()
	defer close(wanted)
	client.Go(func() {
		for range wanted {
			if failure := program.Get(t.Context(), "/"); failure != "" {
				t.Errorf("a request has failed: %s", failure)
				scopes <- newGuest()
			}
		}
	})
	guests := func() *scope.Scope {
		wanted <- struct{}{}
		return <-scopes
	}

	t.Run("random faults", func(t *testing.T) { runLeaseTrials(t, false, guests) })
	t.Run("frozen clocks", func(t *testing.T) { runLeaseTrials(t, true, guests) })
}

// After a request has read from a leader with a frozen clock, neither it nor a call that names no request may write.
func TestWritesOnV8SurviveFrozenClocks(t *testing.T) {
	const script = `import { AsyncLocalStorage } from 'node:async_hooks';
	const outsideRequest = AsyncLocalStorage.snapshot();
	const call = () => fetch('http://cart.state.internal/');
	export default { fetch: (request) => (request.url.endsWith('/unattributed') ? outsideRequest(call) : call()) };`

	// The process runs in real time. Its three calls wait while the simulation makes them.
	calls, simulated := make(chan *scope.Scope), make(chan struct{})
	defer close(simulated)
	program := v8test.Start(t, script, func(_ http.ResponseWriter, r *http.Request) {
		calls <- scope.From(r.Context())
		<-simulated
	})
	begin := func(path string) *scope.Scope {
		ended := make(chan string, 1)
		go func() { ended <- program.Get(t.Context(), path) }()
		select {
		case guest := <-calls:
			return guest
		case text := <-ended:
			t.Fatalf("%s has made no call: %s", path, text)
			return nil
		}
	}
	reader, other, unattributed := begin("/"), begin("/"), begin("/unattributed")
	if reader == other || !unattributed.OneCall {
		t.Fatal("the calls do not have scopes of their own")
	}

	simulateLease(t, func(c *cluster) {
		tr := &leaseTrial{trial: &trial{cluster: c}}
		c.isolate("a", link{stalled: true})
		c.clockOf("a").set(frozen)
		c.pause("a", 4*time.Second)
		resumed := time.After(4 * time.Second)

		c.await("a successor", func() bool { return c.leaderAmong("bc") != "" })
		result, err := c.propose(c.leaderAmong("bc"), time.Second, command(addOp("n", 1)))
		c.must(err)
		tr.acknowledged.Store(result.Ops[0].Number)

		<-resumed
		if _, stale, _ := tr.readCounter("a", Proof{Leases: reader.Leases}); !stale {
			c.t.Fatal("the frozen clock has caused no stale read")
		}
		for _, guest := range []*scope.Scope{unattributed, reader} {
			for node := range strings.SplitSeq("bca", "") {
				tr.expectWriteFails(guest, node)
			}
		}
	})
}
