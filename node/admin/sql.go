package admin

import (
	"context"
	"io"
	"net/url"
)

// SQL sends a request to /v1/sql/FUNCTION/DATABASE/OPERATION, and returns the body of a successful response. It returns as
// soon as the response begins, so body may be a stream. docs/reference/admin-api.md lists the operations.
func (c *Client) SQL(ctx context.Context, method, function, database, operation string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	return c.stream(ctx, method, "/v1/sql/"+url.PathEscape(function)+"/"+url.PathEscape(database)+"/"+operation+"?"+query.Encode(), body)
}
