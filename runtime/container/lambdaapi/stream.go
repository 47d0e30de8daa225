package lambdaapi

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/lambda"
)

// A stream with this content type starts with a prelude: its status and headers as JSON, and then a delimiter.
const (
	preludeContentType = "application/vnd.awslambda.http-integration-response"
	preludeDelimiter   = "\x00\x00\x00\x00\x00\x00\x00\x00"
	maxPreludeBytes    = 32 << 10
)

// isStream reports whether a result is streamed. AWS's client for Go says so only with the content type.
func isStream(post *http.Request) bool {
	return strings.EqualFold(post.Header.Get("Lambda-Runtime-Function-Response-Mode"), "streaming") || hasPrelude(post)
}

func hasPrelude(post *http.Request) bool {
	return strings.HasPrefix(strings.ToLower(post.Header.Get("Content-Type")), preludeContentType)
}

// copyStream passes a streamed result on as it arrives. An error makes the gateway abort the response.
func (e *Event) copyStream(w http.ResponseWriter, post *http.Request) error {
	body := bufio.NewReaderSize(io.LimitReader(post.Body, maxStreamBytes+2*maxPreludeBytes), maxPreludeBytes)
	head := lambda.Response{Status: http.StatusOK, Header: http.Header{"Content-Type": post.Header["Content-Type"]}}
	if hasPrelude(post) {
		var err error
		head, err = readPrelude(e.request, body)
		if err != nil {
			return &abi.GuestError{Kind: abi.BadResponse, Detail: cmp.Or(trailerError(post), "invalid prelude of a streamed response: "+err.Error())}
		}
	}
	head.Header.Set("Content-Type", cmp.Or(head.Header.Get("Content-Type"), "application/octet-stream"))
	if err := copyHeader(w.Header(), head.Header); err != nil {
		return err
	}
	w.WriteHeader(head.Status)
	client := &streamWriter{w: w}
	client.flush()
	n, err := io.Copy(client, body)
	switch exception := trailerError(post); {
	case err != nil:
		return brokenResult(err)
	case n > maxStreamBytes:
		return &abi.GuestError{Kind: abi.ResponseTooLarge, Detail: "the streamed response exceeds Lambda's limit of 200 MiB"}
	case exception != "":
		return &abi.GuestError{Kind: abi.Trap, Detail: exception}
	case errors.Is(client.err, http.ErrBodyNotAllowed):
		return nil
	}
	return client.err
}

func readPrelude(r *http.Request, body *bufio.Reader) (lambda.Response, error) {
	text, err := body.ReadSlice(0) // JSON has no zero bytes
	if err != nil {
		return lambda.Response{}, fmt.Errorf("found no delimiter in the first %d bytes: %w", len(text), err)
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text[:len(text)-1], &fields); err != nil || fields == nil {
		return lambda.Response{}, errors.New("expected a JSON object")
	}
	rest := make([]byte, len(preludeDelimiter)-1)
	if _, err := io.ReadFull(body, rest); err != nil || !bytes.HasPrefix([]byte(preludeDelimiter), rest) {
		return lambda.Response{}, errors.New("expected eight zero bytes after the JSON object")
	}
	if fields["statusCode"] == nil {
		fields["statusCode"] = json.RawMessage("200")
	}
	result, _ := json.Marshal(fields) // cannot fail: the values are valid JSON
	return lambda.ResponseFromResult(r, result, lambda.Options{})
}

// streamWriter flushes each write. As on Lambda, writes still succeed after the client has left.
type streamWriter struct {
	w   http.ResponseWriter
	err error // err is the first error of w
}

func (s *streamWriter) Write(p []byte) (int, error) {
	if s.err == nil && len(p) > 0 {
		_, s.err = s.w.Write(p)
		s.flush()
	}
	return len(p), nil
}

func (s *streamWriter) flush() {
	_ = http.NewResponseController(s.w).Flush() // a broken connection also fails the next write
}
