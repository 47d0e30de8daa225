package admin

import "context"

// BriefFunctions is like Functions, but omits Plan.Verdicts, whose size is the number of functions times the number of
// nodes. Use it for polling.
func (c *Client) BriefFunctions(ctx context.Context) ([]FunctionStatus, error) {
	return c.get[[]FunctionStatus](ctx, "/v1/functions?brief=1")
}
