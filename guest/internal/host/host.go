// Package host connects the packages of this module without making one need the other.
package host

import (
	"context"
	"strings"
)

// Deadline returns the nanoseconds until the request that is being answered ends, or a negative number
// if it has no limit. nil = the module does not import what could tell. Set by an init function.
var Deadline func() int64

// Exchange sends a request with a whole body, and returns the response with all of its own. Heads are text, as the host
// has them: a first line, then "name: value" lines, those of the response in lower case. It spares a guest net/http's
// client, which takes several times as long as the host needs for a value. nil = there is no host. Set by an init function.
var Exchange func(ctx context.Context, head string, body []byte) (string, []byte, error)

// Field returns the value of a field in such a head; "" = it has none.
func Field(head, name string) string {
	_, rest, _ := strings.Cut(head, "\n"+name+": ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}
