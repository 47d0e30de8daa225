package perigee

import "context"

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
