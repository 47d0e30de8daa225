//go:build linux

package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

const (
	thinkTime      = 200 * time.Millisecond // the mean pause between a client's requests
	requestTimeout = 10 * time.Second
	// Porcupine's work doubles with each write whose outcome is unknown, so clients move to a new register after a few.
	maxUnknownWrites = 4
	// valueSpacing keeps the sums of one put apart from the next put, so that a value identifies a version.
	valueSpacing = 1_000_000
)

// workload records what the clients of one function do. They share a register, which they read, put, increment and
// compare-and-set. Since a put hides the loss of earlier writes, they also add keys to a ledger that nothing overwrites,
// either directly or through a queue message.
type workload struct {
	function string
	prefix   string // of the files that show a rejected history
	began    time.Time
	gate     sync.RWMutex // clients hold it for reading during a request

	mu            sync.Mutex              // guards the fields below
	registers     [][]porcupine.Operation // the history of each; clients write to the last
	unknownWrites int                     // to the last register
	serial        int64
	ledger        []string // the acknowledged keys
	lost          map[string]bool
	writes        map[*cluster.Member][]time.Time // when the acknowledged writes began, by gateway
	lastError     map[*cluster.Member]error
	violations    []string // responses that the API does not allow
}

func newWorkload(function, prefix string) *workload {
	return &workload{
		function: function, prefix: prefix, began: time.Now(), registers: make([][]porcupine.Operation, 1), lost: map[string]bool{},
		writes: map[*cluster.Member][]time.Time{}, lastError: map[*cluster.Member]error{},
	}
}

// client sends one request at a time through a node's gateway.
type client struct {
	*workload
	node    *cluster.Member
	gateway *http.Client
}

func (w *workload) runClient(ctx context.Context, m *cluster.Member, rng *rand.Rand) {
	c := client{w, m, m.Gateway()}
	c.gateway.Timeout = requestTimeout
	defer c.gateway.CloseIdleConnections()
	for ctx.Err() == nil {
		w.gate.RLock()
		c.step(ctx, rng)
		w.gate.RUnlock()
		time.Sleep(time.Duration(rng.Int64N(int64(2 * thinkTime))))
	}
}

// suspend waits for the requests in progress, and holds back new ones until resume is called.
func (w *workload) suspend() (resume func()) {
	w.gate.Lock()
	return w.gate.Unlock
}

// step sends a random request. The history has its outcome.
func (c client) step(ctx context.Context, rng *rand.Rand) {
	c.mu.Lock()
	c.serial++
	register, value := len(c.registers)-1, c.serial*valueSpacing
	c.mu.Unlock()
	switch rng.IntN(8) {
	case 0:
		c.access(ctx, register, input{kind: opGet})
	case 1:
		c.access(ctx, int(rng.Float64()*float64(register+1)), input{kind: opGet})
	case 2:
		c.access(ctx, register, input{kind: opPut, value: value})
	case 3:
		c.access(ctx, register, input{kind: opAdd})
	case 4, 5:
		if seen := c.access(ctx, register, input{kind: opGet}); seen.etag != "" {
			c.access(ctx, register, input{kind: opSwap, value: value, old: seen.value, etag: seen.etag})
		}
	default:
		key := fmt.Sprint("ledger/", value/valueSpacing)
		r, want := bucketRequest{method: http.MethodPut, path: key, body: "x"}, http.StatusNoContent
		if rng.IntN(3) == 0 {
			r.body = "!"
			r, want = bucketRequest{method: http.MethodPost, host: "jobs.queue.internal", body: r.encode()}, http.StatusAccepted
		}
		if _, ok := c.send(ctx, r, want); ok {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.ledger = append(c.ledger, key)
		}
	}
}

// send reports whether a request got one of the wanted statuses.
func (c client) send(ctx context.Context, r bucketRequest, want ...int) (bucketResponse, bool) {
	began := time.Now()
	resp, err := relay(ctx, c.gateway, c.function, r)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
		c.lastError[c.node] = err
		return resp, false
	case !slices.Contains(want, resp.status):
		c.violations = append(c.violations, fmt.Sprintf("%+v got %+v", r, resp))
		return resp, false
	case r.method != http.MethodGet && resp.status < 300:
		c.writes[c.node] = append(c.writes[c.node], began)
	}
	return resp, true
}

// access runs an operation on a register and records it.
func (c client) access(ctx context.Context, register int, in input) (out output) {
	r, want := bucketRequest{method: http.MethodGet, path: fmt.Sprint("register/", register)}, []int{http.StatusOK, http.StatusNotFound}
	switch in.kind {
	case opPut, opSwap:
		r.method, r.ifMatch, r.body, want = http.MethodPut, in.etag, strconv.FormatInt(in.value, 10), []int{http.StatusNoContent, http.StatusPreconditionFailed}
	case opAdd:
		r.method, r.path, want = http.MethodPost, r.path+"?add=1", []int{http.StatusOK}
	}
	op := porcupine.Operation{Input: in, Call: int64(time.Since(c.began))}
	resp, ok := c.send(ctx, r, want...)
	op.Return = int64(time.Since(c.began))

	c.mu.Lock()
	defer c.mu.Unlock()
	out.unknown, out.refused = !ok, resp.status == http.StatusPreconditionFailed
	if ok && resp.status == http.StatusOK {
		var err error
		if out.value, err = strconv.ParseInt(resp.body, 10, 64); err != nil {
			c.violations = append(c.violations, fmt.Sprintf("%+v got %+v", r, resp))
		}
		out.etag = resp.etag
	}
	if out.unknown && in.kind == opGet {
		return out
	}
	if out.unknown {
		op.Return = math.MaxInt64 // it may take effect at any later time, including after all reads
		if register == len(c.registers)-1 {
			c.unknownWrites++
		}
		if c.unknownWrites == maxUnknownWrites {
			c.registers, c.unknownWrites = append(c.registers, nil), 0
		}
	}
	op.Output = out
	c.registers[register] = append(c.registers[register], op)
	return out
}

// hasWrites returns nil if the gateways have together acknowledged n writes that began after a time.
func (w *workload) hasWrites(n int, since time.Time, via []*cluster.Member) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range via {
		earlier, _ := slices.BinarySearchFunc(w.writes[m], since, time.Time.Compare)
		n -= len(w.writes[m]) - earlier
	}
	if n > 0 {
		return fmt.Errorf("%d are missing; the last error at %s: %v", n, via[0].ID, w.lastError[via[0]])
	}
	return nil
}

// readAll reads every register and lists the ledger. The clients must have stopped.
func (w *workload) readAll(ctx context.Context, via *cluster.Member) error {
	c := client{w, via, via.Gateway()}
	c.gateway.Timeout = patience
	defer c.gateway.CloseIdleConnections()
	for register := range w.registers {
		if c.access(ctx, register, input{kind: opGet}).unknown {
			return fmt.Errorf("read register %d: %v", register, w.lastError[via])
		}
	}
	stored := map[string]bool{}
	for query := (url.Values{"prefix": {"ledger/"}, "order": {"key"}}); ; {
		resp, ok := c.send(ctx, bucketRequest{method: http.MethodGet, path: "?" + query.Encode()}, http.StatusOK)
		if !ok {
			return fmt.Errorf("list the ledger: %+v, %v", resp, w.lastError[via])
		}
		var page struct {
			Keys []struct{ Key string }
			Next string
		}
		if err := json.Unmarshal([]byte(resp.body), &page); err != nil {
			return cluster.PermanentError(err)
		}
		for _, k := range page.Keys {
			stored[k.Key] = true
		}
		if query.Set("from", page.Next); page.Next == "" {
			break
		}
	}
	for _, key := range w.ledger {
		if !stored[key] {
			w.lost[key] = true
		}
	}
	return nil
}

type result struct{ registers, operations, nonlinearizable, acknowledged, lost int }

func (r *result) add(other result) {
	r.registers, r.operations, r.nonlinearizable = r.registers+other.registers, r.operations+other.operations, r.nonlinearizable+other.nonlinearizable
	r.acknowledged, r.lost = r.acknowledged+other.acknowledged, r.lost+other.lost
}

// check judges the histories. It follows readAll.
func (w *workload) check(t *testing.T) result {
	res := result{registers: len(w.registers), acknowledged: len(w.ledger), lost: len(w.lost)}
	for _, text := range w.violations {
		t.Errorf("%s: %s", w.function, text)
	}
	if res.lost > 0 {
		t.Errorf("%s lost %d of %d acknowledged writes: %v", w.function, res.lost, res.acknowledged, w.lost)
	}
	for register, history := range w.registers {
		res.operations += len(history)
		if verdict, info := porcupine.CheckOperationsVerbose(registerModel, history, patience); verdict != porcupine.Ok {
			res.nonlinearizable++
			path := fmt.Sprintf("%s-register-%d.html", w.prefix, register)
			t.Errorf("Porcupine's verdict on register %d of %s is %s; see %s", register, w.function, verdict, path)
			if err := porcupine.VisualizePath(registerModel, info, path); err != nil {
				t.Error(err)
			}
		}
	}
	return res
}
