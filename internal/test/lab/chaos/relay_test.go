//go:build linux

package chaos

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// bucketRequest is a request that a function sends to its bucket, or to another host.
type bucketRequest struct{ method, host, path, ifMatch, body string }

// encode returns the form that the function reads.
func (r bucketRequest) encode() string {
	head := fmt.Sprintf("%s http://%s/%s\n", r.method, cmp.Or(r.host, "kv.state.internal"), r.path)
	if r.ifMatch != "" {
		head += "if-match: " + r.ifMatch + "\n"
	}
	return string([]byte{byte(len(r.body))}) + r.body + head
}

type bucketResponse struct {
	status     int
	etag, body string
}

// relay has a function send a request. After an error, the request may or may not take effect.
func relay(ctx context.Context, gateway *http.Client, function string, r bucketRequest) (resp bucketResponse, err error) {
	outer, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+function+".lab/", strings.NewReader(r.encode()))
	if err != nil {
		return resp, err
	}
	answer, err := gateway.Do(outer)
	if err != nil {
		return resp, err
	}
	defer answer.Body.Close()
	data, err := io.ReadAll(answer.Body)
	if err != nil {
		return resp, err
	}
	text, complete := strings.CutSuffix(string(data), "\x00")
	if answer.StatusCode != http.StatusOK || !complete {
		return resp, fmt.Errorf("the gateway responded with %s: %q", answer.Status, text)
	}
	var head string
	head, resp.body, _ = strings.Cut(text, "\n\n")
	if resp.status, err = strconv.Atoi(head[:3]); resp.status >= 500 {
		return resp, fmt.Errorf("the bucket responded with %d: %s", resp.status, resp.body)
	}
	_, resp.etag, _ = strings.Cut(head, "\netag: ")
	resp.etag, _, _ = strings.Cut(resp.etag, "\n")
	return resp, err
}
