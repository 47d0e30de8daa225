package admin

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// SQL sends a request to /v1/sql/FUNCTION/DATABASE/OPERATION, and returns the body of a successful response. It returns as
// soon as the response begins, so body may be a stream. docs/reference/admin-api.md lists the operations.
func (c *Client) SQL(ctx context.Context, method, function, database, operation string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	resp, err := c.do(ctx, method, "/v1/sql/"+url.PathEscape(function)+"/"+url.PathEscape(database)+"/"+operation+"?"+query.Encode(), body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound && !strings.Contains(resp.Header.Get("Content-Type"), "json") { // the route is missing
		if operation == "history" {
			return nil, fmt.Errorf("%s runs a release without undo points: upgrade that node", c.name)
		}
		return nil, fmt.Errorf("%s runs a release without SQL databases: upgrade all nodes first", c.name)
	}
	return nil, c.responseError(resp)
}
