package admin

import (
	"context"
	"errors"
	"io"
	"net/url"
)

// Objects sends a request to the route below /v1/objects that has the given path segments, and returns the body of a
// successful response. docs/reference/admin-api.md lists the routes.
func (c *Client) Objects(ctx context.Context, method string, segments []string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	path := "/v1/objects"
	for _, segment := range segments {
		if segment == "" {
			return nil, errors.New("the names of the function and the class must not be empty")
		}
		path += "/" + url.PathEscape(segment)
	}
	return c.stream(ctx, method, path+"?"+query.Encode(), body)
}
