// Package host lets the guest packages share host functions without importing each other.
package host

import (
	"context"
	"strings"
)

// Deadline returns the nanoseconds until the current request times out, or a negative number if it has no timeout. It
// is nil unless package outbound sets it during initialization.
var Deadline func() int64

// Exchange sends a request and returns the response, both with complete bodies. A head is in the host's text format: a
// start line followed by "name: value" lines, with lower-case names in responses. It bypasses net/http's client, which
// takes several times as long as a key-value lookup on the host. It is set during initialization, and is nil in native
// builds.
var Exchange func(ctx context.Context, head string, body []byte) (string, []byte, error)

// Invocations counts the requests that the module has started to handle. In a shared instance, a goroutine can outlive
// its request, whose handles are then no longer valid.
var Invocations uint64

// Places returns how many outbound requests a resident instance may have open, or 0 if the host does not say. It is nil
// in any other instance.
var Places func() int

// SparePlaces is how many more it may have open for responses that nobody is reading. It is 0 in any other instance.
var SparePlaces int

// Field returns the value of a header in the response head (status line and headers) returned by Exchange, or "".
func Field(head, name string) string {
	_, rest, _ := strings.Cut(head, "\n"+name+": ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}
