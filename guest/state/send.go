package state

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/guest/internal/host"
)

// send sends a request for a key and converts error statuses to errors. fields holds extra "name: value" header lines.
func (b Bucket) send(ctx context.Context, method, key, query, fields string, value []byte) (head string, body []byte, err error) {
	if key == "" && (query == "" || (method == http.MethodPut && query != bookmarkQuery)) {
		return "", nil, fmt.Errorf("state %s: the key is empty", b)
	}
	u := url.URL{Scheme: "http", Host: string(b) + ".state.internal", Path: "/" + key, RawQuery: query}
	if host.Exchange != nil {
		head, body, err = host.Exchange(ctx, method+" "+u.String()+"\n"+fields, value)
	} else {
		head, body, err = sendWithClient(ctx, method, u.String(), fields, value)
	}
	code, _, _ := strings.Cut(head, " ")
	switch status, _ := strconv.Atoi(code); {
	case err != nil:
		return "", nil, fmt.Errorf("state %s: %w", b, err)
	case status == http.StatusNotFound && key != "":
		return "", nil, ErrNone
	case status == http.StatusPreconditionFailed:
		return "", nil, ErrChanged
	case status/100 != 2:
		return "", nil, fmt.Errorf("state %s: %d %s: %s", b, status, http.StatusText(status), bytes.TrimSpace(body))
	}
	return head, body, nil
}

// sendWithClient replaces host.Exchange in native builds, where tests can mock http.DefaultTransport.
func sendWithClient(ctx context.Context, method, address, fields string, value []byte) (head string, body []byte, err error) {
	r, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(value))
	if err != nil {
		return "", nil, err
	}
	for line := range strings.Lines(fields) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		r.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", nil, err
	}
	defer resp.Body.Close()
	head = fmt.Sprintln(resp.StatusCode, resp.Proto)
	for name := range resp.Header {
		head += strings.ToLower(name) + ": " + resp.Header.Get(name) + "\n"
	}
	body, err = io.ReadAll(resp.Body)
	return head, body, err
}
