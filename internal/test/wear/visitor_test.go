//go:build linux && amd64

package wear

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/iotest"
	"time"

	"github.com/coder/websocket"
)

// visitor sends requests to one function. Its methods return nil if a request went as intended.
type visitor struct {
	client *http.Client
	url    string
}

type statusError struct {
	status int
	body   []byte
}

func (e *statusError) Error() string { return fmt.Sprintf("status %d: %.300s", e.status, e.body) }

func hasStatus(err error, status int) bool {
	e, ok := errors.AsType[*statusError](err)
	return ok && e.status == status
}

// visits returns an operation that calls visit with the path /ROUTE/N.
func visits(name string, count int, route string, visit func(ctx context.Context, path string) error) operation {
	return operation{name: name, count: count, run: func(t *testing.T, n int) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()

		// A starved node may refuse a request. One that has run out of something refuses the next ones too.
		path := fmt.Sprintf("/%s/%d", route, n)
		err := visit(ctx, path)
		for retries := 5; retries > 0 && hasStatus(err, http.StatusServiceUnavailable); retries-- {
			t.Log(err)
			time.Sleep(time.Second)
			err = visit(ctx, path)
		}
		must(t, err)
	}}
}

func (v visitor) open(ctx context.Context, method, path string, body io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, v.url+path, body)
	if err != nil {
		return nil, err
	}
	resp, err := v.client.Do(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return nil, &statusError{resp.StatusCode, text}
	}
	return resp.Body, nil
}

func (v visitor) send(ctx context.Context, method, path string, body io.Reader) error {
	response, err := v.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer response.Close()
	_, err = io.Copy(io.Discard, response)
	return err
}

func (v visitor) get(ctx context.Context, path string) error {
	return v.send(ctx, http.MethodGet, path, nil)
}

func (v visitor) getInNewConnection(ctx context.Context, path string) error {
	defer v.client.CloseIdleConnections()
	return v.get(ctx, path)
}

func (v visitor) upload(ctx context.Context, path string) error {
	return v.send(ctx, http.MethodPost, path, bytes.NewReader(largeBody))
}

func (v visitor) getException(ctx context.Context, path string) error {
	if err := v.get(ctx, path); !hasStatus(err, http.StatusInternalServerError) {
		return errors.Join(errors.New("want status 500"), err)
	}
	return nil
}

func (v visitor) getBrokenBody(ctx context.Context, path string) error {
	return wantInterruption(v.get(ctx, path))
}

func (v visitor) abandonDownload(ctx context.Context, path string) error {
	response, err := v.open(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer response.Close()
	_, err = io.CopyN(io.Discard, response, 1000)
	return err
}

func (v visitor) abandonUpload(ctx context.Context, path string) error {
	body := io.MultiReader(bytes.NewReader(largeBody), iotest.ErrReader(errors.New("the visitor has left")))
	return wantInterruption(v.send(ctx, http.MethodPost, path, body))
}

// abandonWait returns a visit that leaves once its request has reached the origin.
func (v visitor) abandonWait(o *origin) func(context.Context, string) error {
	return func(ctx context.Context, path string) error {
		ctx, leave := context.WithCancel(ctx)
		defer leave()
		result := make(chan error, 1)
		go func() { result <- v.get(ctx, path) }()

		select {
		case <-o.waiting:
			return nil
		case err := <-result:
			return errors.Join(errors.New("the request did not reach the origin"), err)
		}
	}
}

// dropSocket exchanges a message, and leaves without a closing handshake.
func (v visitor) dropSocket(ctx context.Context, path string) error {
	socket, resp, err := websocket.Dial(ctx, v.url+path, &websocket.DialOptions{HTTPClient: v.client})
	if err != nil && resp != nil {
		return &statusError{resp.StatusCode, []byte(err.Error())}
	}
	if err != nil {
		return err
	}
	defer socket.CloseNow()

	if err := socket.Write(ctx, websocket.MessageText, []byte(path)); err != nil {
		return err
	}
	_, _, err = socket.Read(ctx)
	return err
}

// wantInterruption accepts the errors of a transfer that was cut, but neither a refusal nor a stall.
func wantInterruption(err error) error {
	switch {
	case err == nil:
		return errors.New("an incomplete transfer succeeded")
	case hasStatus(err, http.StatusServiceUnavailable), errors.Is(err, context.DeadlineExceeded):
		return err
	}
	return nil
}
