package sandbox

import (
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// ErrStack aborts a guest whose call stack does not fit in the memory budget.
var ErrStack = errors.New("cannot grow the call stack: the node's memory budget, or this function's share of it, is exhausted")

// unmeteredStackBytes is the stack size up to which a stack does not count against the memory budget.
const unmeteredStackBytes = 256 << 10

// growCallDepth is called when a guest has used up its call depth allowance; left is the negative balance. wazero
// doubles a full stack on the Go heap, so twice the current size is reserved.
func (i *Instance) growCallDepth(left int64) int64 {
	more := int64(wasmbin.DepthIncrement)
	more *= max(1, (more-1-left)/more)
	i.grantedCallDepth += more
	if i.grantedCallDepth > wasmbin.MaxDepth+i.module.options.ExtraDepth {
		panic(ErrTooDeep)
	}
	need := i.doubledStackBytes() + (more-wasmbin.DepthIncrement)<<10 // allow for a single frame larger than DepthIncrement
	if more := need - i.stackReservedBytes; more > 0 && need > unmeteredStackBytes {
		if !i.reserveGrowth(more) {
			panic(ErrStack)
		}
		i.stackReservedBytes = need
	}
	return left + more
}

func (i *Instance) doubledStackBytes() (bytes int64) {
	for _, f := range i.exportedFuncs {
		bytes += 2 * stackBytes(f)
	}
	return bytes
}

// stackBytes returns the size of a function's stack. wazero does not expose it, so it is read by reflection. If wazero
// renames the field, only MaxDepth limits deep calls.
func stackBytes(f api.Function) int64 {
	if v := reflect.Indirect(reflect.ValueOf(f)); v.Kind() == reflect.Struct {
		if s := v.FieldByName("stack"); s.Kind() == reflect.Slice {
			return int64(s.Len())
		}
	}
	return 0
}

// Take reserves part of the memory budget until End, for data that the host holds on the Go heap for this request. It
// reports whether enough memory was available.
func (i *Instance) Take(bytes int64) bool {
	if !i.reserveForHost(bytes) {
		return false
	}
	i.heapReservedBytes += bytes
	return true
}

// reserveForHost reserves memory outside the guest. A running guest waits for it as it would for its own.
func (i *Instance) reserveForHost(bytes int64) (granted bool) {
	if i.waiting || i.returned {
		granted = i.claim(hostClaim, bytes).acquire(nil)
	} else {
		granted = i.reserveGrowth(bytes)
	}
	if !granted {
		i.memory.noteShortage(fmt.Sprintf("needed %d KiB of memory on the host", bytes>>10))
	}
	return granted
}

// TakeBeside reserves host memory like Take, but the bytes also count against the guest's own memory limit.
func (i *Instance) TakeBeside(bytes int64) bool {
	m := i.memory
	if m.size+m.hostReservedBytes+bytes > m.limit || !i.Take(bytes) {
		return false
	}
	m.hostReservedBytes += bytes
	return true
}

// releaseHeapReservations releases grown stacks and the memory reserved by Take.
func (i *Instance) releaseHeapReservations() {
	if i.stackReservedBytes > 0 {
		// The allowance for a large frame is often unused. Stacks that stayed small are kept for the next request.
		if size := i.doubledStackBytes(); size > 0 && size <= unmeteredStackBytes {
			i.module.memoryAccount.release(i.stackReservedBytes)
			i.stackReservedBytes = 0
		} else {
			clear(i.exportedFuncs)
		}
	}
	if heap := i.stackReservedBytes + i.heapReservedBytes; heap > 0 {
		i.module.memoryAccount.releaseAfterGC(heap)
		i.stackReservedBytes, i.heapReservedBytes, i.memory.hostReservedBytes = 0, 0, 0
	}
}

// gcDelay returns how long to delay a garbage collection, so that one cycle frees the stacks of many requests. A cycle
// takes time in proportion to the heap that it scans, which grows with the number of instances, and so does the delay.
func gcDelay() time.Duration {
	const least, most, scannedBytesPerDelay = 500 * time.Millisecond, 5 * time.Second, 32 << 20
	scanned := []metrics.Sample{{Name: "/gc/scan/heap:bytes"}}
	metrics.Read(scanned)
	return min(least*time.Duration(max(1, scanned[0].Value.Uint64()/scannedBytesPerDelay)), most)
}

// releaseAfterGC returns n bytes of unreferenced Go heap to the budget after they have been released to the OS.
func (a *memoryAccount) releaseAfterGC(n int64) {
	node := a.budget
	node.mu.Lock()
	defer node.mu.Unlock()
	if len(node.awaitingGC) == 0 {
		time.AfterFunc(gcDelay(), node.collectGarbage)
	}
	node.awaitingGC[a] += n
	a.garbage += n
}

func (b *memoryBudget) collectGarbage() {
	b.mu.Lock()
	dead := b.awaitingGC
	b.awaitingGC = map[*memoryAccount]int64{}
	b.mu.Unlock()
	debug.FreeOSMemory()
	b.mu.Lock()
	defer b.mu.Unlock()
	for a, n := range dead {
		a.garbage -= n
		a.charge(-n)
	}
	b.dispatch()
}
