package kv

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestOneProofServesARequestUntilItsNextInput(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Reads = "" })
		primary, voter, other := w.primaryClaim().Node, w.primaryClaim().Standby, perigee.NodeID("mad-1")
		vote := w.service(voter).groups.Vote(w.t.Context(), function)
		for _, c := range []struct {
			name   string
			node   perigee.NodeID
			shares bool
			vote   string
			steps  string // read, read a missing key, write, input, or continue as a callee
			rounds int
		}{
			{"without shared proofs", primary, false, "", "rrwr", 4},
			{"at the primary", primary, true, "", "rrrrr", 1},
			{"missing keys", other, true, "", "mmr", 1},
			{"after a write", other, true, "", "wrr", 1},
			{"after an input", primary, true, "", "rrirr", 2},
			{"on a voter", voter, true, "", "rirw", 1},
			{"gateway's vote", primary, true, vote, "rrrw", 1},
			{"gateway's vote on a third node", other, true, vote, "rr", 0},
			{"gateway's vote after an input", primary, true, vote, "irr", 1},
			{"gateway's vote in a callee", primary, true, vote, "crr", 1},
			{"invalid vote", primary, true, "{", "rr", 1},
		} {
			v, guest := w.read(c.node), &scope.Scope{}
			v.ctx = scope.With(v.ctx, guest)
			session := group.SessionOf(v.ctx, function)
			if c.shares {
				session.ShareProofs(c.vote)
			}
			for _, step := range c.steps {
				switch step {
				case 'r':
					v.reads("one", false)
				case 'm':
					if status, text, _ := v.send("GET", key+"-missing", ""); status != 404 {
						w.t.Fatalf("%s: %d %s", c.name, status, text)
					}
				case 'w':
					if status, text, _ := v.send("PUT", key, "one"); status != 204 {
						w.t.Fatalf("%s: %d %s", c.name, status, text)
					}
				case 'i':
					guest.NoteInput()
				case 'c':
					v.ctx = perigee.WithCall(scope.With(v.ctx, &scope.Scope{}), 1, function)
				}
			}
			if got := session.QuorumRounds(); got != c.rounds {
				w.t.Errorf("%s: %d quorum rounds, want %d", c.name, got, c.rounds)
			}
		}
	})
}

func TestLoopReadsWithoutAQuorumForOnlyASecond(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		primary := w.primaryClaim().Node
		loop := visit{w, group.WithLoopProof(w.t.Context()), primary}
		loop.reads("one", false)
		w.want(primary, "PUT", key, "two", 204, "")

		w.cutOff(primary, true)
		loop.reads("two", false)

		time.Sleep(time.Second)
		if status, text, _ := loop.send("GET", key, ""); status != 503 {
			w.t.Errorf("a second later, the isolated primary answers %d %s", status, text)
		}
	})
}
