//go:build linux

package chaos

import (
	"math"
	"testing"

	"github.com/anishathalye/porcupine"
)

// The operations on a register.
const (
	opGet  = "get"
	opPut  = "put"
	opAdd  = "add"  // adds 1 and returns the sum
	opSwap = "swap" // a put with If-Match
)

type input struct {
	kind  string
	value int64
	old   int64  // the value that a swap expects
	etag  string // of that value
}

type output struct {
	unknown bool // there was no definite response
	refused bool // the precondition failed
	value   int64
	etag    string
}

// registerModel is a key that holds an integer. A missing key counts as 0.
var registerModel = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, rawInput, rawOutput any) (bool, any) {
		value, in, out := state.(int64), rawInput.(input), rawOutput.(output)
		switch {
		case in.kind == opGet:
			return out.value == value, value
		case in.kind == opAdd:
			return out.unknown || out.value == value+1, value + 1
		case in.kind == opSwap && in.old != value:
			return out.unknown || out.refused, value
		}
		return !out.refused, in.value
	},
}

func TestLinearizabilityCheckerRejectsImpossibleHistories(t *testing.T) {
	type step struct {
		in  input
		out output
	}
	put := func(v int64) step { return step{in: input{kind: opPut, value: v}} }
	get := func(v int64) step { return step{input{kind: opGet}, output{value: v}} }
	swap := func(old, v int64, refused bool) step {
		return step{input{kind: opSwap, old: old, value: v}, output{refused: refused}}
	}
	unknownAdd := step{input{kind: opAdd}, output{unknown: true}}
	for name, c := range map[string]struct {
		steps []step
		valid bool
	}{
		"swaps":                       {[]step{put(10), swap(10, 20, false), swap(10, 30, true), get(20)}, true},
		"unknown write applied late":  {[]step{unknownAdd, get(0), get(1)}, true},
		"unknown write never applied": {[]step{unknownAdd, get(0)}, true},
		"unknown write applied twice": {[]step{unknownAdd, get(2)}, false},
		"unknown write undone":        {[]step{unknownAdd, get(1), get(0)}, false},
		"stale read":                  {[]step{put(10), put(20), get(10)}, false},
		"two swaps win":               {[]step{put(10), swap(10, 20, false), swap(10, 30, false)}, false},
		"swap wrongly refused":        {[]step{put(10), swap(10, 20, true)}, false},
	} {
		var history []porcupine.Operation
		for i, s := range c.steps {
			op := porcupine.Operation{Input: s.in, Output: s.out, Call: int64(2 * i), Return: int64(2*i + 1)}
			if s.out.unknown {
				op.Return = math.MaxInt64
			}
			history = append(history, op)
		}
		if got := porcupine.CheckOperations(registerModel, history); got != c.valid {
			t.Errorf("%s: linearizable = %v, want %v", name, got, c.valid)
		}
	}
}
