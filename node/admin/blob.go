package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

// BlobMove is a line of the response to POST /v1/blob-move. The last one has Done or Error.
type BlobMove struct {
	Objects int64  `json:"objects"` // copied so far
	Bytes   int64  `json:"bytes"`
	Done    bool   `json:"done,omitempty"`
	Error   string `json:"error,omitempty"`
}

// Blob sends a request to a function's blob store using the guest protocol, in which r.URL holds the key and the query.
// An unsuccessful status is returned as an error.
func (c *Client) Blob(ctx context.Context, function, store string, r *http.Request) (*http.Response, error) {
	return c.asGuest(ctx, "/v1/blob/"+function+"/"+store, r)
}

// MoveBlobs moves the objects of a store to "embedded" or "s3:NAME". It calls progress about once a second.
func (c *Client) MoveBlobs(ctx context.Context, function, store, to string, abortUploads bool, progress func(BlobMove)) (last BlobMove, err error) {
	q := url.Values{"to": {to}}
	if abortUploads {
		q.Set("abort-uploads", "1")
	}
	resp, err := c.do(ctx, http.MethodPost, "/v1/blob-move/"+url.PathEscape(function)+"/"+url.PathEscape(store)+"?"+q.Encode(), nil)
	if err != nil {
		return last, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return last, c.responseError(resp)
	}
	for lines := json.NewDecoder(resp.Body); !last.Done; progress(last) {
		if err := lines.Decode(&last); err != nil {
			return last, fmt.Errorf("the connection to %s ended during the move: %w; repeat the command to continue", c.name, err)
		}
		if last.Error != "" {
			return last, errors.New(last.Error)
		}
	}
	return last, nil
}
