package guest

import (
	"io"
	"os"
	"syscall"
)

// clientFD is a descriptor that reaches its end when the client disconnects. Before that, reads fail with EAGAIN. It does
// not exist during startup.
const clientFD = 0xffff

// watchesClient tells the gateway, by being exported, to let handlers run on after a disconnect.
//
//go:wasmexport perigee_watches_client
func watchesClient() {}

func readClientFD() error {
	var b [1]byte
	_, err := syscall.Read(clientFD, b[:])
	return err
}

// clientGone reports whether the client has disconnected. After WaitUntil, the handler is not told.
func clientGone() bool { return drainDeferredFuncs == nil && readClientFD() == nil }

// onClientGone calls f in another goroutine when the client disconnects, until stop is called.
func onClientGone(f func()) (stop func()) {
	if readClientFD() != syscall.EAGAIN {
		return func() {}
	}
	file := os.NewFile(clientFD, "client")
	go func() {
		var b [1]byte
		if _, err := file.Read(b[:]); err == io.EOF && clientGone() {
			f()
		}
	}()
	return func() { file.Close() }
}
