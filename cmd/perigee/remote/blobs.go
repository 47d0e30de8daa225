package remote

import (
	"context"
	"io"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/blob"
)

// BlobRequest builds the request that a function would send to a blob store.
func BlobRequest(method string, query url.Values, body io.Reader) *http.Request {
	r, _ := http.NewRequest(method, "/", body) // the URL is constant
	r.URL.RawQuery = query.Encode()
	return r
}

// ImportBlobs uploads the files of a tar archive to a blob store, and returns how many it has written.
func ImportBlobs(ctx context.Context, c *admin.Client, function, store string, archive io.Reader) (int, error) {
	send := func(r *http.Request) error {
		resp, err := c.Blob(ctx, function, store, r)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
	if err := send(BlobRequest(http.MethodGet, url.Values{"limit": {"1"}}, nil)); err != nil { // so that no data is sent to a node that may not have it
		return 0, err
	}
	return blob.ReadArchive(archive, send)
}
