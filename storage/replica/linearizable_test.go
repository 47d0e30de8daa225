package replica

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/store"
)

// A seed fixes the faults and the requests. The library's election timeouts and the order of goroutines still vary, so
// repeat a failed seed with -count.
func seeds(t *testing.T, n uint64, run func(*testing.T, uint64)) {
	first := uint64(1)
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		first, n = seed, 1
	}
	for seed := first; seed < first+n; seed++ {
		t.Run(fmt.Sprint("SEED=", seed), func(t *testing.T) { run(t, seed) })
	}
}

func TestReadsAndWritesStayLinearizableUnderRandomFaults(t *testing.T) {
	need.LongOrRace(t)
	seeds(t, 8, func(t *testing.T, seed uint64) { runTrial(t, seed) })
}

func TestMeasuresHowOftenRandomFaultsBreakLinearizability(t *testing.T) {
	need.Benchmark(t)
	trials, failed := 0, 0
	seeds(t, 1000, func(t *testing.T, seed uint64) {
		if trials++; !runTrial(t, seed) {
			failed++
		}
	})
	fmt.Printf("FIGURE state_nonlinearizable %d\nFIGURE state_nonlinearizable_trials %d\n", failed, trials)
}

const (
	trialClients = 4
	trialKeys    = 3
	trialFaults  = 20
)

// runTrial runs clients against a cluster with faults, and reports whether their history is linearizable. It also fails
// the test if the group does not recover, or if its replicas differ in the end.
func runTrial(t *testing.T, seed uint64) (linearizable bool) {
	return runTrialOf(t, seed, (*trial).runClient, bucketModel)
}

func runTrialOf(t *testing.T, seed uint64, client func(*trial, context.Context, int, *rand.Rand), model porcupine.Model) (linearizable bool) {
	simulate(t, func(c *cluster) {
		tr := &trial{cluster: c, rand: rand.New(rand.NewPCG(seed, 0))}
		c.found(voters("abc"))
		start := time.Now()
		ctx, cancel := context.WithCancel(context.Background())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer cancel()
		for i := range trialClients {
			clients.Go(func() { client(tr, ctx, i, rand.New(rand.NewPCG(seed, uint64(i+1)))) })
		}
		for range trialFaults {
			tr.injectFault()
			time.Sleep(randomDuration(tr.rand, 5*time.Second))
		}
		tr.repair()
		cancel()
		clients.Wait()
		c.awaitSettled()
		for key := range trialKeys {
			c.await("a final read succeeds", func() bool { _, ok := tr.get(trialClients, c.leader(), key); return ok })
		}
		if linearizable = porcupine.CheckOperations(model, tr.history); !linearizable {
			c.t.Errorf("the history of %d operations is not linearizable", len(tr.history))
			for _, op := range tr.history {
				c.logf("client %d, %d to %d: %+v: %+v", op.ClientId, op.Call, op.Return, op.Input, op.Output)
			}
		}
		c.t.Logf("%d operations in %v", len(tr.history), time.Since(start).Round(time.Second))
		c.expectIdentical()
		others := allNodes
		for _, m := range c.status(c.leader()).Members {
			others = without(others, string(m.Node))
		}
		time.Sleep(5 * time.Second) // for delayed invitations and snapshots
		for _, name := range strings.Split(others, "") {
			if g := c.group(name); g != nil { // all members that it knows may have been replaced
				g.Ask(nodes(c.leader())[0])
			}
		}
		c.awaitNoFiles(others)
		if c.logged("was its data directory restored?") {
			c.t.Error("a replica reported a rollback that did not happen")
		}
	})
	return linearizable
}

type trial struct {
	*cluster
	rand  *rand.Rand  // for faults
	wiped uint64      // the ID of a replica that was deleted and may still be a member
	idle  atomic.Bool // the clients send no new requests, so that the group can sleep

	clock     atomic.Int64 // orders events, because many happen at the same fake time
	historyMu sync.Mutex
	history   []porcupine.Operation
}

func randomDuration(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)) >> r.IntN(4))
}

func (tr *trial) randomNodes(n int) (names string) {
	for _, i := range tr.rand.Perm(len(allNodes))[:n] {
		names += allNodes[i : i+1]
	}
	return names
}

func (tr *trial) injectFault() {
	if tr.rand.IntN(2) == 0 { // otherwise the faults add up
		tr.logf("repair")
		tr.repair()
	}
	victim := tr.randomNodes(1)
	if leader := tr.leaderAmong(allNodes); tr.rand.IntN(3) > 0 && leader != "" {
		victim = leader
	}
	cut := link{stalled: true}
	if tr.rand.IntN(2) == 0 {
		cut = link{broken: true}
	}
	faults := []struct {
		name   string
		weight int
		inject func()
	}{
		{"isolate", 2, func() { tr.isolate(victim, cut) }},
		{"split", 1, func() { tr.isolate(victim+tr.randomNodes(1), cut) }},
		{"cut outgoing links", 1, func() { tr.setLinks(victim, tr.randomNodes(1+tr.rand.IntN(5)), cut) }},
		{"cut incoming links", 1, func() { tr.setLinks(tr.randomNodes(1+tr.rand.IntN(5)), victim, cut) }},
		{"delay", 2, func() {
			tr.setLinks(tr.randomNodes(3), allNodes, link{delay: randomDuration(tr.rand, time.Second), bulkDelay: randomDuration(tr.rand, time.Second)})
		}},
		{"pause", 3, func() { tr.pause(victim, 2*time.Second+randomDuration(tr.rand, 6*time.Second)) }},
		{"stop", 1, func() { tr.stop(victim) }},
		{"restart", 2, func() { tr.stop(victim); tr.start(victim) }},
		{"delete the disk", 3, func() { tr.wipeIfMinority(victim) }},
		{"change the target", 5, tr.changeTarget},
		{"idle", 1, func() { tr.idle.Store(true); time.Sleep(4 * time.Second) }},
	}
	for {
		if f := faults[tr.rand.IntN(len(faults))]; tr.rand.IntN(5) < f.weight {
			tr.logf("fault: %s (%s, %+v)", f.name, victim, cut)
			f.inject()
			time.AfterFunc(4*time.Second, func() { tr.idle.Store(false) })
			return
		}
	}
}

func (tr *trial) repair() {
	tr.heal()
	tr.start(allNodes)
}

func (tr *trial) changeTarget() {
	n := min(3, 1+tr.rand.IntN(5))
	names := tr.randomNodes(n + tr.rand.IntN(2))
	target := Target{Voters: nodes(names[:n]), Learners: nodes(names[n:]), WaitForLearner: tr.rand.IntN(2) == 0}
	if tr.rand.IntN(2) == 0 {
		target.Leader = target.Voters[0]
	}
	if tr.wiped != 0 { // the leader might not know of the loss yet, and make the deleted replica indispensable
		if _, ok := tr.stableConfiguration(); !ok {
			return
		}
	}
	tr.logf("target: %+v", target)
	tr.setTarget(target)
}

func (tr *trial) wipeIfMinority(victim string) {
	config, ok := tr.stableConfiguration()
	if g := tr.group(victim); ok && g != nil && (len(config.Voters) == 3 || !config.isVoter(g.id)) {
		tr.logf("deleting the disk of %s", victim)
		tr.wiped = g.id
		tr.wipe(victim)
		tr.start(victim)
	}
}

// stableConfiguration returns the membership if it is committed, is not about to change and has no deleted replica.
func (tr *trial) stableConfiguration() (config configuration, ok bool) {
	leader := tr.leaderAmong(allNodes)
	if _, err := tr.propose(leader, time.Second, command()); err != nil {
		return config, false
	}
	g := tr.group(leader)
	inGroup(g, func() {
		g.replan()
		config = g.state.Config
		ok = g.isLeader() && g.isSettled() && !g.changing && config.Nodes[tr.wiped] == ""
	})
	if ok {
		tr.wiped = 0
	}
	return config, ok
}

func (tr *trial) runClient(ctx context.Context, client int, r *rand.Rand) {
	var seen [trialKeys]uint64 // versions
	for ctx.Err() == nil {
		if time.Sleep(randomDuration(r, time.Second)); tr.idle.Load() {
			continue
		}
		key, other, value := r.IntN(trialKeys), r.IntN(trialKeys), r.Int64N(1000)
		choice := r.IntN(6)
		if client == 0 { // keeps reading while the others retry their writes
			choice = 5
		}
		switch choice {
		case 0:
			tr.write(client, r, step{Kind: store.OpPut, Key: key, Value: value})
		case 1:
			tr.write(client, r, step{Kind: store.OpAdd, Key: key, Value: value})
		case 2:
			if v, ok := tr.get(client, tr.chooseNode(r), key); ok {
				tr.write(client, r, step{Kind: store.OpPut, Key: key, Value: value, Conditional: true, Version: v.Version})
			}
		case 3: // the last step may fail after the first has been applied
			tr.write(client, r, step{Kind: store.OpAdd, Key: key, Value: -value},
				step{Kind: store.OpAdd, Key: other, Value: value, Conditional: r.IntN(2) == 0, Version: seen[other]})
		default:
			if v, ok := tr.get(client, tr.chooseNode(r), key); ok {
				seen[key] = v.Version
			}
		}
	}
}

// chooseNode prefers the nodes that believe that they lead, whether or not that is true.
func (tr *trial) chooseNode(r *rand.Rand) string {
	names := strings.Split(allNodes, "")
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	i := slices.IndexFunc(names, func(name string) bool { g := tr.group(name); return g != nil && g.Reads() })
	if r.IntN(10) == 0 || i < 0 {
		return names[0]
	}
	return names[i]
}

func (tr *trial) get(client int, node string, key int) (v versioned, ok bool) {
	call := tr.clock.Add(1)
	e, err := tr.read(node, strconv.Itoa(key), time.Second)
	if err != nil {
		return v, false
	}
	v.Value, _ = strconv.ParseInt(string(e.Value), 10, 64) // 0 if there is no value
	v.Version = e.Version.Seq
	tr.record(client, call, key, v)
	return v, true
}

// write retries a command with the same ID until it gets an answer.
func (tr *trial) write(client int, r *rand.Rand, steps ...step) {
	cmd, call, start := command(), tr.clock.Add(1), time.Now()
	for _, s := range steps {
		cmd.Ops = append(cmd.Ops, s.op())
	}
	for time.Since(start) < store.RequestLifetime {
		timeout := []time.Duration{latency, 300 * time.Millisecond, 3 * time.Second}[r.IntN(3)]
		result, err := tr.propose(tr.chooseNode(r), timeout, cmd)
		if err != nil {
			time.Sleep(randomDuration(r, 500*time.Millisecond))
			continue
		}
		var written []versioned // nil after a failure
		for i := 0; result.Failure == store.Succeeded && i < len(result.Ops); i++ {
			written = append(written, versioned{result.Ops[i].Number, result.Ops[i].Version.Seq})
		}
		tr.record(client, call, steps, written)
		return
	}
	tr.t.Errorf("a write got no answer within %v", store.RequestLifetime)
}

func (tr *trial) record(client int, call int64, input, output any) {
	op := porcupine.Operation{ClientId: client, Input: input, Output: output, Call: call, Return: tr.clock.Add(1)}
	tr.historyMu.Lock()
	defer tr.historyMu.Unlock()
	tr.history = append(tr.history, op)
}

// step is a put or an add in a batch.
type step struct {
	Kind        store.OpKind
	Key         int
	Value       int64
	Conditional bool
	Version     uint64 // the key's expected version; 0 = no value
}

func (s step) op() store.Op {
	op := addOp(strconv.Itoa(s.Key), s.Value)
	if s.Kind == store.OpPut {
		op = putOp(op.Key, strconv.FormatInt(s.Value, 10))
	}
	if s.Conditional && s.Version == 0 {
		op.IfNoneMatch = []string{"*"}
	} else if s.Conditional {
		op.IfMatch = []string{store.Version{Seq: s.Version}.ETag()}
	}
	return op
}

type versioned struct {
	Value   int64
	Version uint64
}

type bucketState struct {
	keys   [trialKeys]versioned
	writes uint64
}

// bucketModel includes the versions, which count all writes. A write that is applied twice therefore shows even if it is
// a put. The input of a get is its key, and that of a write is its steps.
var bucketModel = porcupine.Model{
	Init: func() any { return bucketState{} },
	Step: func(state, input, output any) (bool, any) {
		s := state.(bucketState)
		if key, ok := input.(int); ok {
			return s.keys[key] == output.(versioned), s
		}
		var want []versioned
		for _, step := range input.([]step) {
			current := &s.keys[step.Key]
			if step.Conditional && current.Version != step.Version {
				return len(output.([]versioned)) == 0, state
			}
			if s.writes++; step.Kind == store.OpAdd {
				*current = versioned{current.Value + step.Value, s.writes}
				want = append(want, *current)
			} else {
				*current = versioned{step.Value, s.writes}
				want = append(want, versioned{0, s.writes})
			}
		}
		return slices.Equal(want, output.([]versioned)), s
	},
}
