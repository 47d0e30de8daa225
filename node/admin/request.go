package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

func (c *Client) get[T any](ctx context.Context, path string) (T, error) {
	return c.call[T](ctx, http.MethodGet, path, nil)
}

func (c *Client) post[T any](ctx context.Context, path string, body io.Reader) (T, error) {
	return c.call[T](ctx, http.MethodPost, path, body)
}

func (c *Client) postJSON[T any](ctx context.Context, path string, in any) (out T, err error) {
	body, err := json.Marshal(in)
	if err != nil {
		return out, err
	}
	return c.post[T](ctx, path, bytes.NewReader(body))
}

// change posts a request that the node confirms with a JSON object. A response without the object is an error.
func (c *Client) change(ctx context.Context, path string, body io.Reader) error {
	_, err := c.post[struct{}](ctx, path, body)
	return err
}

// notify posts a request that the node confirms with a successful status alone.
func (c *Client) notify(ctx context.Context, path string, body io.Reader) error {
	resp, err := c.do(ctx, http.MethodPost, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		return c.responseError(resp)
	}
	return nil
}

// call sends a request and decodes the JSON of its response.
func (c *Client) call[T any](ctx context.Context, method, path string, body io.Reader) (out T, err error) {
	resp, err := c.do(ctx, method, path, body)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()
	return c.decode[T](resp)
}

// stream sends a request and returns the body of its response, which the caller must close. Any status but 200 is an error.
func (c *Client) stream(ctx context.Context, method, path string, body io.Reader) (io.ReadCloser, error) {
	resp, err := c.do(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, c.responseError(resp)
	}
	return resp.Body, nil
}

func (c *Client) do(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://perigee"+path, body)
	if err != nil {
		return nil, err
	}
	resp, err := c.rt.RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("request to %s: %w", c.name, err)
	}
	return resp, nil
}

func (c *Client) decode[T any](resp *http.Response) (out T, err error) {
	if resp.StatusCode != http.StatusOK {
		return out, c.responseError(resp)
	}
	if err := json.NewDecoder(resp.Body).Decode(&out); err != nil {
		return out, fmt.Errorf("request to %s: read response: %w", c.name, err)
	}
	return out, nil
}

func (c *Client) responseError(resp *http.Response) error {
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	var e APIError
	if json.Unmarshal(b, &e) == nil && e.Error != "" {
		return errors.New(e.Error)
	}

	text := strings.TrimSpace(string(b))
	if text == "404 page not found" { // the answer of a ServeMux that lacks the route
		text = "the node runs an earlier release: upgrade it, or connect to another node"
	}
	return fmt.Errorf("request to %s: %s: %s", c.name, resp.Status, text)
}
