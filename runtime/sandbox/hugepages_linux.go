package sandbox

import (
	"bytes"
	"os"
	"reflect"
	"runtime"
	"unsafe"

	"github.com/tetratelabs/wazero/api"
	"golang.org/x/sys/unix"
)

// hugePageBytes is the size of a transparent huge page on systems with 4 KiB pages.
const hugePageBytes = 2 << 20

// useHugePages asks the kernel to move the machine code of f's module to huge pages. A short request touches a
// language engine's 50 MiB of code in hundreds of places, and each of them can cause a TLB miss. The code is
// resident anyway, so this takes no memory. It has no effect before Linux 6.1, or if huge pages are disabled.
func useHugePages(f api.Function) {
	mode, err := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	if code := machineCode(f); err == nil && !bytes.Contains(mode, []byte("[never]")) && len(code) >= 2*hugePageBytes {
		_ = unix.Madvise(code, unix.MADV_COLLAPSE)
		runtime.KeepAlive(f) // wazero unmaps the code in a finalizer
	}
}

// machineCode returns the mapping that holds the code of f's module. wazero does not expose it, so it is read by
// reflection. The result is nil if wazero renames a field.
func machineCode(f api.Function) []byte {
	v := fieldAt(reflect.ValueOf(f), "parent", "parent", "executables", "executable")
	if !v.IsValid() || v.Type() != reflect.TypeFor[[]byte]() {
		return nil
	}
	return unsafe.Slice((*byte)(v.UnsafePointer()), v.Len())
}
