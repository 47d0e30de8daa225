package machine

import (
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

var getThreadTimes = windows.NewLazySystemDLL("kernel32.dll").NewProc("GetThreadTimes")

// cpuTime advances in steps of about 16 ms.
func cpuTime() time.Duration {
	const tick = 100 * time.Nanosecond

	var created, exited, kernel, user int64
	_, _, _ = getThreadTimes.Call(uintptr(windows.CurrentThread()), // cannot fail for the current thread
		uintptr(unsafe.Pointer(&created)), uintptr(unsafe.Pointer(&exited)), uintptr(unsafe.Pointer(&kernel)), uintptr(unsafe.Pointer(&user)))
	return time.Duration(kernel+user) * tick
}
