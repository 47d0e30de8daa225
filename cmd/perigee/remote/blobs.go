package remote

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/blob"
)

// ImportBlobs uploads the files of a tar archive to a blob store, and returns how many it has written.
func ImportBlobs(ctx context.Context, c *admin.Client, function, store string, archive io.Reader) (int, error) {
	send := func(r *http.Request) error {
		resp, err := c.Blob(ctx, function, store, r)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
	if err := send(KeyRequest(http.MethodGet, "", "limit=1", nil)); err != nil { // so that no data is sent to a node that may not have it
		return 0, err
	}
	return blob.ReadArchive(archive, send)
}
