// Package abi defines the types shared by the guest ABIs: the request state (Exchange), the response (Answer), the
// guest's log (Log) and guest failures (GuestError).
//
// It is a trust boundary. It limits the size of guest output and strips headers that only the gateway may set:
// Content-Length, hop-by-hop headers and Perigee-* headers. The subpackages implement the individual ABIs with these
// types, and package runtime creates an Exchange for each request.
//
// The package starts no goroutines. Its types must be used from the goroutine that runs the request.
package abi

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/tetratelabs/wazero/api"
)

// Limits holds the size limits of an exchange. All fields are required.
type Limits struct {
	Response    int64 // maximum bytes of a response body
	Buffer      int64 // maximum bytes of a fully buffered body
	Headers     int   // maximum number of headers per message
	HeaderBytes int   // total bytes of header names and values
}

// Phase is the current stage of an exchange.
type Phase int

// The phases, in order.
const (
	Starting   Phase = iota // the instance runs its start functions: there is no request yet
	Requesting              // the guest handles the request
	Responding              // the next handler has run, the guest sees the response
)

// Exchange is the state of one request and its response while a guest handles it.
type Exchange struct {
	Request *http.Request // a copy that the guest may modify before the next handler sees it
	Answer  *Answer
	Log     *Log
	Limits  Limits
	Phase   Phase
	Draws   Draws
	Await   func(f func()) // releases the guest's CPU slot while f blocks on I/O

	// Linger lets the guest keep running after its client disconnects. answered means that the response is complete.
	// Only guests that import the corresponding host function call it. If nil, the guest stops when its client
	// disconnects.
	Linger func(answered bool)

	// FailResponse ends the response with an error, but lets the guest keep running. It may be nil or do nothing, so the
	// guest's call must end with the same error.
	FailResponse func(err error)

	// Outlive sets Answer.Client, if the guest was prepared for running on after a disconnect. It may be nil.
	Outlive func()

	// Charge deducts fuel for bytes that a host function processed. It must be called outside Await, and may be nil.
	Charge func(bytes int)
	// Take reserves memory for host-side buffers and reports whether it succeeded. If nil, there is no budget.
	Take func(bytes int64) bool

	// BeforeOutput waits until the guest may send data to others, or aborts it. It must be called outside Await, and may be nil.
	BeforeOutput func()
	// AfterInput is called before the guest learns that a timer has expired. It may be nil.
	AfterInput func()

	err error // the first error passed to Note
}

// errAborted is the panic value that unwinds a guest call. Exchange.Err returns the actual cause.
var errAborted = errors.New("guest call aborted")

// Note records the error that aborts the exchange. Only the first error is kept.
func (x *Exchange) Note(err error) {
	if x.err == nil {
		x.err = err
	}
}

// Fail records err and aborts the guest call from a host function. It does not return.
func (x *Exchange) Fail(err error) {
	x.Note(err)
	panic(errAborted)
}

// Trap calls Fail with an error for an ABI violation.
func (x *Exchange) Trap(format string, args ...any) {
	x.Fail(&GuestError{Kind: Trap, Detail: fmt.Sprintf(format, args...)})
}

// Must calls Fail if err is not nil.
func (x *Exchange) Must(err error) {
	if err != nil {
		x.Fail(err)
	}
}

// Err returns the error recorded by Note. Errors from wazero are not included.
func (x *Exchange) Err() error { return x.err }

// Read returns n bytes of guest memory and charges fuel for them. The slice is valid until the guest runs again.
func (x *Exchange) Read(mod api.Module, ptr, n uint32) []byte {
	b := x.Room(mod, ptr, n)
	x.Pay(len(b))
	return b
}

// Pay deducts fuel for bytes that a host function processed. It does nothing if Charge is nil.
func (x *Exchange) Pay(bytes int) {
	if x.Charge != nil {
		x.Charge(bytes)
	}
}

// Keep appends p to a buffered body. Large bodies count against the memory budget.
func (x *Exchange) Keep(body, p []byte) []byte {
	body, err := AppendBuffered(body, p, x.Take)
	x.Must(err)
	return body
}

// Room returns n bytes of guest memory for a host function to fill. Unlike Read, it charges no fuel: the caller calls
// Pay for the bytes that it writes.
func (x *Exchange) Room(mod api.Module, ptr, n uint32) []byte {
	if n == 0 {
		return nil
	}
	b, ok := mod.Memory().Read(ptr, n)
	if !ok {
		x.Trap("host call argument out of bounds: %d bytes at offset %d, memory size %d", n, ptr, mod.Memory().Size())
	}
	return b
}

// ReadString copies a string from guest memory. It aborts the guest if n exceeds Limits.HeaderBytes.
func (x *Exchange) ReadString(mod api.Module, ptr, n uint32) string {
	if int64(n) > int64(x.Limits.HeaderBytes) {
		x.Fail(&GuestError{Kind: ResponseTooLarge, Detail: fmt.Sprintf("string of %d bytes exceeds the limit of %d", n, x.Limits.HeaderBytes)})
	}
	return string(x.Read(mod, ptr, n))
}

// Write copies b into the guest's memory.
func (x *Exchange) Write(mod api.Module, ptr uint32, b []byte) {
	copy(x.Read(mod, ptr, uint32(len(b))), b)
}

// MaxAwaitedRead limits the bytes that a host function reads into guest memory during Exchange.Await, when the guest is not
// charged for the pages that it has yet to write to.
const MaxAwaitedRead = 256 << 10
