package state

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/state/engine"
)

// TestMain is also a process that writes until it is killed (kills), or that has idle buckets (idle).
func TestMain(m *testing.M) {
	switch dir := os.Getenv("PERIGEE_STATE_DIR"); os.Getenv("PERIGEE_STATE_CHILD") {
	case "write":
		writeForEver(dir)
	case "idle":
		beIdle(dir)
	}
	os.Exit(m.Run())
}

// times returns how often something is tried: the first number in a usual test, the other for the figures.
func times(few, many int) int {
	if os.Getenv("PERIGEE_FIGURES") != "" {
		return many
	}
	return few
}

func figure(name string, value any) {
	if os.Getenv("PERIGEE_FIGURES") != "" {
		fmt.Printf("FIGURE %s %v\n", name, value)
	}
}

func child(t *testing.T, what, dir string) (*exec.Cmd, *bufio.Scanner) {
	t.Helper()
	c := exec.Command(os.Args[0])
	c.Env = append(os.Environ(), "PERIGEE_STATE_CHILD="+what, "PERIGEE_STATE_DIR="+dir)
	c.Stderr = t.Output()
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	return c, bufio.NewScanner(out)
}

// writers is how many keys the process writes at once.
const writers = 4

// writeForEver tells what is there, and then each write once it is acknowledged. The engine often begins new files for
// what is small, and often rewrites them for what is large.
func writeForEver(dir string) {
	e, err := engine.Open(engine.Config{Dir: dir})
	if err != nil {
		panic(err)
	}
	limits, width := []engine.Limits{{Size: 100 << 10}, {}}, []int{1000, 50_000}
	buckets := make([]*engine.Bucket, len(limits))
	for _, b := range e.Buckets() {
		buckets[b.Info().Number] = b
	}
	for i, b := range buckets {
		if b != nil {
			continue
		}
		if buckets[i], err = e.Create(engine.Info{Function: function, Name: "cart", Limits: limits[i], Number: uint64(i)}); err != nil {
			panic(err)
		}
	}
	var all sync.WaitGroup
	for i := range writers {
		b, n, key := buckets[i%2], 0, strconv.Itoa(i)
		if e, err := b.Get(key); err == nil {
			n, _ = strconv.Atoi(strings.TrimSpace(string(e.Value)))
		}
		fmt.Printf("have %d %d\n", i, n)
		all.Go(func() {
			for {
				n++
				list := []*engine.Entry{{Key: key, Value: fmt.Appendf(nil, "%*d", width[i%2], n)}}
				if n%5 == i { // enough for a batch
					list = append(slices.Repeat([]*engine.Entry{{Key: "gone", Removed: true}}, 12*(n%2)), slices.Repeat(list, 12)...)
				}
				if err := b.PutAll(list); err != nil {
					panic(err)
				}
				fmt.Printf("wrote %d %d\n", i, n)
			}
		})
	}
	all.Wait()
}

// acked is what a process said before it was killed.
type acked struct {
	last               [writers]int // by key
	writes, lost, ends int
}

// run has a process write until end ends it, during one of its first writes, and counts what the one before it had said
// and this one does not find.
func (a *acked) run(t *testing.T, dir string, end func(kill func())) {
	c, lines := child(t, "write", dir)
	defer func() { _ = c.Wait() }() // it was killed
	a.ends++
	ended := make(chan struct{})
	for writes := rand.IntN(40); lines.Scan(); {
		var what string
		var i, n int
		if k, _ := fmt.Sscan(lines.Text(), &what, &i, &n); k != 3 {
			continue // cut by the kill
		}
		if what == "have" {
			if n < a.last[i] {
				a.lost += a.last[i] - n
				t.Errorf("key %d has %d after %d was acknowledged", i, n, a.last[i])
			}
			continue
		}
		a.last[i] = n
		a.writes++
		if writes--; writes == -1 {
			time.AfterFunc(time.Duration(rand.IntN(5000))*time.Microsecond, func() {
				defer close(ended)
				end(func() { _ = c.Process.Kill() })
			})
		}
	}
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Fatal("the process ended by itself")
	}
}

// TestKills: whatever was acknowledged is there after the process was killed amid writes.
func TestKills(t *testing.T) {
	dir, a := t.TempDir(), acked{}
	for range times(5, 300) {
		a.run(t, dir, func(kill func()) { kill() })
	}
	figure("state_lost_acked", a.lost)
	figure("state_lost_acked_trials", a.ends)
}

// register is what one key does: values are put and read, and numbers added.
type op struct {
	kind  string // "get", "put" or "add"
	value int
}

var register = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, output any) (bool, any) {
		in := input.(op)
		out, known := output.(int)
		switch in.kind {
		case "get":
			return !known || out == state.(int), state
		case "put":
			return true, in.value
		}
		sum := state.(int) + in.value
		return !known || out == sum, sum
	},
}

// TestLinearizable: reads and writes from three nodes are as if there were one, while the state moves, the network
// splits and comes back, and the home is upgraded.
func TestLinearizable(t *testing.T) {
	rounds, stale, unknown, ops := times(2, 25), 0, 0, 0
	for round := range rounds {
		w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "mad-1")
		if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
			t.Fatal(err)
		}
		w.run()
		history := w.history(func() {
			for i := range 4 {
				switch i % 2 {
				case 0:
					id := []perigee.NodeID{"ams-1", "mad-1", "fra-1"}[(round+i)%3]
					w.cutOff(id, true)
					time.Sleep(20 * time.Millisecond)
					w.cutOff(id, false)
				case 1:
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					to := []perigee.NodeID{"ams-1", "mad-1", "fra-1"}[(round+i)%3]
					if err := w.node[w.home().Node].Move(ctx, function, to); err != nil {
						t.Error(err)
					}
					cancel()
				}
			}
		})
		ops += len(history)
		switch porcupine.CheckOperationsTimeout(register, history, 10*time.Second) {
		case porcupine.Illegal:
			stale++
			t.Errorf("round %d: no order of its %d requests explains their answers", round, len(history))
		case porcupine.Unknown:
			unknown++
		}
		for _, s := range w.node {
			s.Close()
		}
	}
	figure("state_stale_reads", stale)
	figure("state_stale_reads_splits", 2*rounds)
	figure("state_stale_reads_unchecked_rounds", unknown)
	if unknown == rounds {
		t.Error("no round could be checked in time")
	}
	figure("state_stale_reads_requests", ops)
}

// history has clients on all nodes use one key while something happens, and returns what they saw. A write whose fate
// is not known may have happened at any time since.
func (w *world) history(during func()) (list []porcupine.Operation) {
	var mu sync.Mutex
	var all sync.WaitGroup
	stop, began := make(chan struct{}), time.Now()
	clients := []perigee.NodeID{"fra-1", "ams-1", "mad-1"}
	for client, from := range clients {
		rng := rand.New(rand.NewPCG(uint64(client), rand.Uint64()))
		all.Go(func() {
			for id := client; ; {
				select {
				case <-stop:
					return
				default:
				}
				time.Sleep(time.Duration(rng.IntN(1000)) * time.Microsecond) // else a check of thousands takes for ever
				in := op{[]string{"get", "get", "put", "add"}[rng.IntN(4)], rng.IntN(1000) + 1}
				o := porcupine.Operation{ClientId: id, Input: in, Call: int64(time.Since(began))}
				method, address, body := "GET", key, ""
				switch in.kind {
				case "put":
					method, body = "PUT", strconv.Itoa(in.value)
				case "add":
					method, address = "POST", key+"?add="+strconv.Itoa(in.value)
				}
				status, text, _ := w.ask(from, method, address, body)
				o.Return = int64(time.Since(began))
				switch n, err := strconv.Atoi(text); {
				case status == 404:
					o.Output = 0
				case status < 300 && err == nil:
					o.Output = n
				case status < 300:
				case in.kind == "get":
					continue // it says nothing
				default: // nobody knows
					o.Return = int64(time.Hour)
					id += len(clients)
					time.Sleep(5 * time.Millisecond)
				}
				mu.Lock()
				list = append(list, o)
				mu.Unlock()
			}
		})
	}
	during()
	close(stop)
	all.Wait()
	return list
}

// TestPromotions: after splits with writes on both sides and a promotion, each acknowledged write is in the bucket or in
// one that is set aside.
func TestPromotions(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "mad-1")
	if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.run()
	splits, acked := times(3, 50), []string{}
	write := func(from perigee.NodeID, key string) {
		if status, body, _ := w.ask(from, "PUT", "cart.state.internal/"+key, key); status == 204 {
			acked = append(acked, key)
		} else {
			t.Errorf("%s from %s: %d %s", key, from, status, body)
		}
	}
	for i := range splits {
		write("mad-1", fmt.Sprintf("%d/before", i))
		h := w.home()
		w.until("a standby with a whole copy", func() bool {
			h = w.home()
			if h.Standby == "" || w.node[h.Standby].here(function) == nil {
				return false
			}
			p := w.node[h.Standby].here(function)
			p.gate.RLock()
			defer p.gate.RUnlock()
			return len(p.all()) > 0 && !p.all()["cart"].Info().Partial && p.number == h.Number
		})
		w.cutOff(h.Node, true)
		write(h.Node, fmt.Sprintf("%d/here", i))
		if err := w.node[h.Standby].Promote(t.Context(), function, false); err != nil {
			t.Fatal(err)
		}
		write(h.Standby, fmt.Sprintf("%d/there", i))
		w.cutOff(h.Node, false)
	}
	unlisted := 0
	w.until("all is set aside", func() bool {
		found := map[string]bool{}
		for _, s := range w.node {
			kept, err := s.Kept(function)
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range kept {
				if k.Role != KeptHome && k.Role != KeptAside {
					continue
				}
				r, out := io.Pipe()
				go func() { out.CloseWithError(s.Export(function, k.ID, out)) }()
				for lines := bufio.NewScanner(r); lines.Scan(); {
					_, rest, _ := strings.Cut(lines.Text(), `"key":"`)
					key, _, _ := strings.Cut(rest, `"`)
					found[key] = true
				}
			}
		}
		unlisted = 0
		for _, key := range acked {
			if !found[key] {
				unlisted++
			}
		}
		return unlisted == 0
	})
	figure("state_unlisted", unlisted)
	figure("state_unlisted_splits", splits)
}

// beIdle has as many buckets as the environment says, and tells the memory that it takes.
func beIdle(dir string) {
	if n, _ := strconv.Atoi(os.Getenv("PERIGEE_STATE_BUCKETS")); n > 0 {
		e, err := engine.Open(engine.Config{Dir: dir})
		if err != nil {
			panic(err)
		}
		for i := len(e.Buckets()); i < n; i++ {
			if _, err := e.Create(engine.Info{Function: function, Name: "b" + strconv.Itoa(i)}); err != nil {
				panic(err)
			}
		}
	}
	time.Sleep(3 * time.Second)
	b, _ := os.ReadFile("/proc/self/status")
	_, rest, _ := strings.Cut(string(b), "VmRSS:")
	fmt.Println(strings.Fields(rest)[0])
	os.Exit(0)
}

// TestIdle measures the memory of buckets that nobody uses.
func TestIdle(t *testing.T) {
	need.Benchmark(t)
	var rss [2]int
	for i, n := range []string{"0", "100"} {
		dir := t.TempDir()
		for range 2 { // the second start finds the buckets on the disk
			t.Setenv("PERIGEE_STATE_BUCKETS", n)
			c, lines := child(t, "idle", dir)
			for lines.Scan() {
				rss[i], _ = strconv.Atoi(lines.Text())
			}
			if err := c.Wait(); err != nil {
				t.Fatal(err)
			}
		}
	}
	figure("state_idle_mib", (rss[1]-rss[0])>>10)
}
