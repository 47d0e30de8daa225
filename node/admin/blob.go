package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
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

// S3 sends a path-style request of S3's API to a function's blob stores, or only to the named one. The errors of that API are
// responses. If the node refuses the key or the function, the error matches fs.ErrPermission.
func (c *Client) S3(ctx context.Context, function, store string, r *http.Request) (*http.Response, error) {
	out := r.Clone(ctx)
	out.Host, out.RequestURI = "", ""
	out.URL = &url.URL{
		Scheme:   "http",
		Host:     "perigee",
		Path:     "/v1/s3/" + function,
		RawQuery: url.Values{"uri": {r.URL.RequestURI()}, "store": {store}}.Encode(),
	}
	resp, err := c.rt.RoundTrip(out)
	if err != nil {
		return nil, fmt.Errorf("request to %s: %w", c.name, err)
	}
	mediaType := resp.Header.Get("Content-Type")
	if resp.StatusCode < http.StatusBadRequest || mediaType == "application/xml" {
		return resp, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusForbidden {
		return nil, fmt.Errorf("%w: %w", fs.ErrPermission, c.responseError(resp))
	}
	return nil, c.responseError(resp)
}

// MoveBlobs moves the objects of a store to "embedded" or "s3:NAME". It calls progress about once a second.
func (c *Client) MoveBlobs(ctx context.Context, function, store, to string, abortUploads bool, progress func(BlobMove)) (last BlobMove, err error) {
	q := url.Values{"to": {to}}
	if abortUploads {
		q.Set("abort-uploads", "1")
	}
	events, err := c.stream(ctx, http.MethodPost, "/v1/blob-move/"+url.PathEscape(function)+"/"+url.PathEscape(store)+"?"+q.Encode(), nil)
	if err != nil {
		return last, err
	}
	defer events.Close()

	for lines := json.NewDecoder(events); !last.Done; progress(last) {
		if err := lines.Decode(&last); err != nil {
			return last, fmt.Errorf("the connection to %s ended during the move: %w; repeat the command to continue", c.name, err)
		}
		if last.Error != "" {
			return last, errors.New(last.Error)
		}
	}
	return last, nil
}
