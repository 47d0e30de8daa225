package engine

import (
	"bytes"
	"fmt"
	"strings"
)

// A bytePatch replaces a byte sequence in an engine's code with one of the same length. Patching a constant avoids
// maintaining a C++ build of SpiderMonkey.
type bytePatch struct {
	name     string
	old, new string
}

// heapPatches and returnPatches are all changes to the JavaScript engine besides the import that recipe/build.mjs adds.
// TestPatchedJavaScriptEngineHandlesLargeHeapsAndDeepRecursion in package runtime checks the effect of heapPatches.
var heapPatches = []bytePatch{
	// The engine runs a garbage collection at the end of startup. That empties the cache of property names, which each
	// request would rebuild: 128 KiB, and a third of the time of a short request. Another collection runs before the
	// program, so there is little garbage. The patch changes the condition of the final collection from `state == 2` to
	// `state == -1`, which is never true.
	{"keep caches", "\x20\x00\x2d\x00\x04\x41\x02\x46\x04\x40\x41", "\x20\x00\x2d\x00\x04\x41\x7f\x46\x04\x40\x41"},

	// JS_NewContext limits the object heap to 32 MiB. With 4094 MiB, only limits.memory applies.
	{"heap limit", "\x41\x80\x80\x80\x10\x36\x02\x00", "\x41\x80\x80\x80\x7f\x36\x02\x00"},

	// A collection starts when the heap reaches up to three times JSGC_ALLOCATION_THRESHOLD. Without the heap limit, the
	// default of 27 MiB would let 81 MiB of garbage count against limits.memory, so the threshold becomes 8 MiB.
	{"collection threshold", "\x42\x80\x80\xc0\x8d\x80\x80\x80\xa0\x06", "\x42\x80\x80\x80\x84\x80\x80\x80\xa0\x06"},
}

// returnPatches save a third of the cost of a call. InterpreterFrame::epilogue unwinds the scopes of a frame that it then
// discards, which only a debugger can observe. The unwinding and the destructor of its iterator become nop instructions.
var returnPatches = []bytePatch{
	{"no unwinding", "\x20\x01\x20\x03\x41\x08\x6a\x20\x01\x20\x00\x20\x02\x10\x88\x37\x22\x02\x10\xf1\x30", strings.Repeat("\x01", 21)},
	{"no scope iterator", "\x41\x10\x72\x36\x02\x00\x0b\x20\x02\x28\x02\x10\x20\x02\x28\x02\x14\x36\x02\x00\x20\x02\x28\x02\x04\x20\x02\x28\x02\x08\x36\x02\x00",
		"\x41\x10\x72\x36\x02\x00\x0b" + strings.Repeat("\x01", 26)},
}

// applyPatches changes a component in place.
func applyPatches(component []byte, patches []bytePatch) error {
	for _, p := range patches {
		at := bytes.Index(component, []byte(p.old))
		if at < 0 {
			return fmt.Errorf("the patch %q does not match the engine's code", p.name)
		}
		copy(component[at:], p.new)
	}
	return nil
}
