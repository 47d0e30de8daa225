package replica

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestRequestsWithOneProofSeeAllKnownWritesUnderRandomFaults(t *testing.T) {
	need.LongOrRace(t)
	seeds(t, 8, func(t *testing.T, seed uint64) { runTrialOf(t, seed, (*trial).runRequests, requestModel) })
}

func TestMeasuresHowOftenRandomFaultsBreakRequests(t *testing.T) {
	need.Benchmark(t)
	trials, failed := 0, 0
	seeds(t, 1000, func(t *testing.T, seed uint64) {
		if trials++; !runTrialOf(t, seed, (*trial).runRequests, requestModel) {
			failed++
		}
	})
	fmt.Printf("FIGURE state_stale_requests %d\nFIGURE state_stale_requests_trials %d\n", failed, trials)
}

// ordered is the input of an operation with its position among those of its client.
type ordered struct {
	Client, Number int
	Input          any
}

// requestModel is bucketModel with program order, which the overlapping intervals of a request's operations do not imply.
var requestModel = porcupine.Model{
	Init: func() any { return requestState{} },
	Step: func(state, input, output any) (bool, any) {
		s := state.(requestState)
		if op, ok := input.(ordered); ok {
			if op.Number != s.next[op.Client] {
				return false, state
			}
			s.next[op.Client]++
			input = op.Input
		}
		ok, bucket := bucketModel.Step(s.bucket, input, output)
		s.bucket = bucket.(bucketState)
		return ok, s
	},
}

type requestState struct {
	bucket bucketState
	next   [trialClients]int
}

// trialRequest is a guest's run. Each operation may take effect between the last input and its own return. Its proof has no
// lifetime, so the result owes nothing to clocks.
type trialRequest struct {
	*trial
	rand      *rand.Rand
	client    int
	completed *int // the client's operations
	node      string
	proofs    ProofCache
	inputs    uint64
	lastInput int64
}

func (tr *trial) runRequests(ctx context.Context, client int, r *rand.Rand) {
	for completed := 0; ctx.Err() == nil; {
		if time.Sleep(randomDuration(r, time.Second)); tr.idle.Load() {
			continue
		}
		q := &trialRequest{trial: tr, rand: r, client: client, completed: &completed, node: tr.chooseNode(r), lastInput: tr.clock.Add(1)}
		q.proofs.Seed(testName, q.vote())
		for range 1 + r.IntN(6) {
			time.Sleep(randomDuration(r, 2*time.Second))
			if r.IntN(3) == 0 {
				q.inputs, q.lastInput = q.inputs+1, tr.clock.Add(1)
			}
			if r.IntN(4) == 0 {
				q.node = tr.chooseNode(r)
			}
			if client != 0 && r.IntN(3) == 0 { // the first client keeps reading while the others retry their writes
				q.add(r.IntN(trialKeys))
			} else {
				q.get(r.IntN(trialKeys))
			}
		}
	}
}

// vote returns that of a random gateway, which reaches the leader even if Raft's messages do not.
func (q *trialRequest) vote() Vote {
	i := q.rand.IntN(len(allNodes))
	g := q.group(allNodes[i : i+1])
	if g == nil {
		return Vote{}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	return g.Vote(ctx)
}

func (q *trialRequest) get(key int) {
	use, g := q.proofs.Begin(testName, q.inputs), q.group(q.node)
	if use.Proof == (Proof{}) {
		use.Proof.Vote = q.vote()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if g != nil {
		c, errProof := g.Prove(ctx, use.Proof)
		e, err := readLocal(g, strconv.Itoa(key))
		if errProof == nil && err == nil && g.Leadership() == c.Leader {
			q.proofs.End(use, c)
			value, _ := strconv.ParseInt(string(e.Value), 10, 64) // 0 if there is no value
			q.note(key, versioned{value, e.Version.Seq})
			return
		}
	}
	q.proofs.End(use, Confirmation{})
}

// add retries a write with the same ID until it gets an answer.
func (q *trialRequest) add(key int) {
	s := step{Kind: store.OpAdd, Key: key, Value: 1 + q.rand.Int64N(1000)}
	use, cmd := q.proofs.Begin(testName, q.inputs), command(s.op())
	for start, node := time.Now(), q.node; time.Since(start) < store.RequestLifetime; node = q.chooseNode(q.rand) {
		if g := q.group(node); g != nil {
			leader := g.Leadership()
			if result, err := q.propose(node, time.Second, cmd); err == nil {
				q.proofs.End(use, g.Committed(leader))
				q.note([]step{s}, []versioned{{result.Ops[0].Number, result.Ops[0].Version.Seq}})
				return
			}
		}
		time.Sleep(randomDuration(q.rand, 500*time.Millisecond))
	}
	q.t.Errorf("a write got no answer within %v", store.RequestLifetime)
}

func (q *trialRequest) note(input, output any) {
	q.record(q.client, q.lastInput, ordered{q.client, *q.completed, input}, output)
	*q.completed++
}

func TestVoteReplacesARoundOnlyInItsTermAndMembership(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Leader: "a", Voters: nodes("abc"), Learners: nodes("d")})
		c.put("k", "1")
		c.awaitSleep("abcd")
		ctx, a := context.Background(), c.group("a")
		vote := c.group("b").Vote(ctx)
		if got, ok := a.Accept(ctx, Proof{Vote: vote}); !ok || got != (Confirmation{Leader: a.Leadership(), Proved: true}) || !c.asleep("abcd") {
			t.Errorf("a voter's vote: %+v, %t; asleep: %t", got, ok, c.asleep("abcd"))
		}
		if leader, learner := a.Vote(ctx), c.group("d").Vote(ctx); leader != (Vote{}) || learner != (Vote{}) {
			t.Errorf("the leader votes %+v, and the learner %+v", leader, learner)
		}
		for name, change := range map[string]func(*Vote){
			"the leader itself":  func(v *Vote) { v.Voter = a.id },
			"a learner":          func(v *Vote) { v.Voter = c.group("d").id },
			"another membership": func(v *Vote) { v.Voters++ },
			"a later term":       func(v *Vote) { v.For.Term++ },
			"another group":      func(v *Vote) { v.For.Group++ },
		} {
			other := vote
			change(&other)
			if _, ok := a.Accept(ctx, Proof{Vote: other}); ok {
				t.Errorf("the vote of %s was accepted", name)
			}
		}
		c.group("b").abstention.active.Store(true)
		if got := c.group("b").Vote(ctx); got != (Vote{}) {
			t.Errorf("an abstaining replica votes %+v", got)
		}
	})
}

func TestVoteIsNoOlderThanItsRequest(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.put("k", "old")
		ctx, a := context.Background(), c.group("a")
		earlier := c.group("b").Vote(ctx)
		c.isolate("a", link{stalled: true})
		c.pause("a", 30*time.Second)
		c.await("b or c leads", func() bool { return c.leaderAmong("bc") != "" })
		c.put("k", "new")
		for _, gateway := range []string{"b", "c"} {
			if _, ok := a.Accept(ctx, Proof{Vote: c.group(gateway).Vote(ctx)}); ok {
				t.Errorf("the deposed leader accepted the vote of %s", gateway)
			}
		}
		if _, ok := a.Accept(ctx, Proof{Vote: earlier}); !ok {
			t.Fatal("a has noticed that it was deposed, so the test proves nothing")
		}
	})
}

func TestProofEndsWithAnInputOrAnotherSource(t *testing.T) {
	first, second := Leadership{1, 1}, Leadership{1, 2}
	for name, c := range map[string]struct {
		then   func(*ProofCache)
		inputs uint64
		want   Leadership
	}{
		"nothing":           {func(*ProofCache) {}, 0, first},
		"another read":      {func(p *ProofCache) { p.End(p.Begin("f", 0), Confirmation{Leader: first}) }, 0, first},
		"an input":          {func(*ProofCache) {}, 1, Leadership{}},
		"a failure":         {func(p *ProofCache) { p.End(p.Begin("f", 0), Confirmation{}) }, 0, Leadership{}},
		"another function":  {func(p *ProofCache) { p.End(p.Begin("g", 0), Confirmation{Leader: first, Proved: true}) }, 0, Leadership{}},
		"a new leader":      {func(p *ProofCache) { p.End(p.Begin("f", 0), Confirmation{Leader: second, Proved: true}) }, 0, second},
		"an earlier commit": {func(p *ProofCache) { p.End(p.Begin("f", 0), Confirmation{Leader: first, Proved: true}) }, 1, Leadership{}},
		"a late answer of the old leader": {func(p *ProofCache) {
			late := p.Begin("f", 0)
			p.End(p.Begin("f", 0), Confirmation{Leader: second, Proved: true})
			p.End(late, Confirmation{Leader: first, Proved: true})
		}, 0, Leadership{}},
		"its lifetime": {func(p *ProofCache) { p.Lifetime, p.basis.began = time.Second, time.Now().Add(-time.Second) }, 0, Leadership{}},
	} {
		var p ProofCache
		p.End(p.Begin("f", 0), Confirmation{Leader: first, Proved: true})
		c.then(&p)
		if got := p.Begin("f", c.inputs).Proof.Confirmed; got != c.want {
			t.Errorf("after %s, the proof is %v, want %v", name, got, c.want)
		}
	}
}
