package reqctx

import "context"

// This file carries the vote of a request's gateway from the hop to the worker's storage; see replica.Vote. The
// vote travels in the context, which neither guests nor clients can set.

type contextKey struct{}

// WithGatewayVote returns a context for running a request that has come with a vote, which may be "".
func WithGatewayVote(ctx context.Context, vote string) context.Context {
	if vote == "" {
		return ctx
	}
	return context.WithValue(ctx, contextKey{}, vote)
}

// TakeGatewayVote returns the vote, or "", and a context without it. A function that the request calls must not inherit the vote,
// which is older than that call.
func TakeGatewayVote(ctx context.Context) (context.Context, string) {
	vote, _ := ctx.Value(contextKey{}).(string)
	if vote == "" {
		return ctx, ""
	}
	return context.WithValue(ctx, contextKey{}, ""), vote
}
