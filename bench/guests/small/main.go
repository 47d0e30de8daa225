// Command small is a WASI reactor that counts words and returns the longest in upper case. It imports only
// WASI.
package main

import (
	"strconv"
	"strings"
	"unsafe"
)

func main() {}

var buffer [64 << 10]byte

//go:wasmexport buffer
func exportBuffer() int32 { return int32(uintptr(unsafe.Pointer(&buffer))) }

// handle reads a request of n bytes from the buffer, writes the response there and returns its length.
//
//go:wasmexport handle
func handle(n int32) int32 {
	words := strings.Fields(string(buffer[:n]))
	longest := ""
	for _, w := range words {
		if len(w) > len(longest) {
			longest = w
		}
	}
	return int32(copy(buffer[:], strconv.Itoa(len(words))+" "+strings.ToUpper(longest)))
}
