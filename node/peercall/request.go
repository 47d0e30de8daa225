// Package peercall makes calls between nodes over the mesh's control connections. A Method describes a call once, for both
// sides, and Gather and AskAll ask many nodes at a time. Streams and binary replies use Get, Fetch and Post directly. The
// package also has bodies with idle timeouts, and waits for changes of the View.
//
// The methods are declared by the packages that use them. No goroutine outlives the call that started it.
package peercall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// MaxAnswer is the maximum size of a response in bytes.
const MaxAnswer = 16 << 20

// Get sends a GET request to a peer. The caller must limit how much of the body it reads.
func Get(ctx context.Context, to http.RoundTripper, path string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := to.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		if resp.StatusCode == http.StatusNotFound {
			return nil, errors.New("the node's version does not support this request")
		}
		b, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return nil, fmt.Errorf("%s: %s", resp.Status, b)
	}
	return resp, nil
}

// Fetch sends a GET request to a peer and returns the response body.
func Fetch(ctx context.Context, to http.RoundTripper, path string) ([]byte, error) {
	resp, err := Get(ctx, to, path)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(io.LimitReader(resp.Body, MaxAnswer))
}

// Post sends a POST request to a peer and returns the response body.
func Post(ctx context.Context, to http.RoundTripper, path string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := to.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, MaxAnswer+1))
	switch {
	case err != nil:
		return nil, err
	case len(b) > MaxAnswer:
		return nil, fmt.Errorf("the response to %s exceeds %d bytes", path, MaxAnswer)
	case resp.StatusCode/100 != 2:
		return nil, &ResponseError{Path: path, Status: resp.Status, StatusCode: resp.StatusCode, Body: b}
	}
	return b, nil
}

// ResponseError is a peer's unsuccessful response to a POST request.
type ResponseError struct {
	Path       string
	Status     string
	StatusCode int
	Body       []byte
}

func (e *ResponseError) Error() string {
	return fmt.Sprintf("%s: %s: %.200s", e.Path, e.Status, e.Body)
}
