package remote

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/node/admin"
)

// ImportObjects stores the Durable Objects of an archive that `perigee state export` has written, and returns their number.
func ImportObjects(ctx context.Context, c *admin.Client, function, class string, archive io.Reader) (int, error) {
	// No data is sent to a node that may not handle it.
	body, err := c.Objects(ctx, http.MethodGet, []string{function, class}, url.Values{"limit": {"1"}}, nil)
	if err != nil {
		return 0, err
	}
	body.Close()
	if body, err = c.Objects(ctx, http.MethodPost, []string{function, class, "import"}, nil, io.NopCloser(archive)); err != nil {
		return 0, err
	}
	defer body.Close()
	var result struct{ Objects int }
	err = json.NewDecoder(body).Decode(&result)
	return result.Objects, err
}
