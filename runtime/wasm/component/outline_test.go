package component

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// rewritten returns the module that a component runs as, or nil if it is refused.
func rewritten(b []byte, rewrite func([]byte) (*wasmbin.Rewritten, error)) *wasmbin.Rewritten {
	l, err := Link(b, everything)
	if err != nil {
		return nil
	}
	w, _ := rewrite(l.Module)
	return w
}

// sameBut reports whether a and b have the same outline digest. If so, it checks that b's module equals a's module with
// b's data.
func sameBut(t *testing.T, a, b []byte) bool {
	t.Helper()
	first, codeA, errA := Outline(a)
	second, codeB, errB := Outline(b)
	if errA != nil || errB != nil || codeA != codeB {
		return false
	}
	outlineA, outlineB := rewritten(first, wasmbin.RewriteOutline), rewritten(second, wasmbin.RewriteOutline)
	if outlineA == nil || outlineB == nil || !bytes.Equal(outlineA.Skeleton, outlineB.Skeleton) {
		return false
	}
	want := rewritten(b, wasmbin.RewriteLinked)
	if want == nil {
		t.Error("a component is refused, and its outline is not")
		return true
	}
	want.Wasm = nil
	if got := rewritten(a, wasmbin.RewriteLinked).WithDataFrom(outlineB); got != nil && !reflect.DeepEqual(got, want) {
		t.Errorf("%+v\nwant %+v", got.Module, want.Module)
	}
	return true
}

// Components that differ in a few random bytes may have the same digest only if their code is the same.
func TestComponentsShareDigestOnlyIfTheirCodeIsIdentical(t *testing.T) {
	good := wasmtest.AnswerComponent("good day")
	if !sameBut(t, good, wasmtest.AnswerComponent("good one")) {
		t.Error("two programs of one toolchain are taken for different ones")
	}
	random, same := rand.New(rand.NewPCG(1, 2)), 0
	for range 2000 {
		b := slices.Clone(good)
		b[8+random.IntN(len(b)-8)] = byte(random.IntN(256))
		if sameBut(t, good, b) {
			same++
		}
	}
	t.Logf("%d of 2000 have the same code", same)
	if testing.Short() {
		return // the language engines are slow to link
	}
	files, err := filepath.Glob(filepath.Join(os.Getenv("PERIGEE_CONFORMANCE"), "components", "*.wasm"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !sameBut(t, b, bytes.ReplaceAll(b, []byte("lamp"), []byte("desk"))) {
			t.Errorf("%s is another one with other data", filepath.Base(name))
		}
	}
}
