package perigee

import (
	"context"
	"fmt"
)

// MaxDepth limits a chain of function-to-function calls. A deeper call is rejected as a loop.
const MaxDepth = 8

type callContextKey struct{}

// callerInfo describes a request made by a function.
type callerInfo struct {
	depth    int
	function string
}

// WithCall marks a request's context as a call by function at depth n. Client requests have depth 0.
func WithCall(ctx context.Context, n int, function string) context.Context {
	return context.WithValue(ctx, callContextKey{}, callerInfo{n, function})
}

// DepthFrom returns a request's call depth, which is 0 for client requests.
func DepthFrom(ctx context.Context) int {
	c, _ := ctx.Value(callContextKey{}).(callerInfo)
	return c.depth
}

// CallerFrom returns the function that made a request, or "" for client requests.
func CallerFrom(ctx context.Context) string {
	c, _ := ctx.Value(callContextKey{}).(callerInfo)
	return c.function
}

// RefuseCode is the reason a node did not run a forwarded request. Except with RefusedSilent, the guest never started,
// so the request can safely be retried on another node.
type RefuseCode string

// Refuse codes. The worker sends the first five. The sender assigns the last two when the worker does not reply. After
// RefusedSilent, the worker may have run the request before it crashed or was partitioned.
const (
	RefusedOverloaded  RefuseCode = "overloaded"
	RefusedDraining    RefuseCode = "draining"
	RefusedNotHere     RefuseCode = "not-here"    // the revision is not loaded on the node
	RefusedNotAllowed  RefuseCode = "not-allowed" // a hard placement rule excludes the node
	RefusedDeadline    RefuseCode = "deadline"    // too little time left to start
	RefusedUnreachable RefuseCode = "unreachable" // no connection, or no reply from a worker that starts only after confirmation
	RefusedSilent      RefuseCode = "silent"      // the worker is connected, but did not acknowledge the request in time
)

// HopError reports that a forwarded request (a hop) failed before the other node accepted it. After any other hop
// error, the guest may have run.
type HopError struct {
	Node NodeID
	Code RefuseCode
	Load *Load // load reported with the rejection; may be nil
	Err  error // the underlying error if Code is RefusedUnreachable; may be nil

	// Limit names the resource that an overloaded node exhausted, if it reported one.
	Limit string
}

// Error names the node, the code and the cause.
func (e *HopError) Error() string {
	if e.Err != nil {
		return fmt.Sprintf("hop to %s: %s: %v", e.Node, e.Code, e.Err)
	}
	return fmt.Sprintf("hop to %s: %s", e.Node, e.Code)
}

// Unwrap returns the cause.
func (e *HopError) Unwrap() error { return e.Err }
