package blob

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	_ "github.com/perigee-edge/perigee/guest/outbound" // sets http.DefaultTransport
)

// optionsHeader holds percent-encoded JSON: the options of a request, or the object of a response.
const optionsHeader = "Perigee-Blob"

// maxOptionsBytes leaves room for the key in the 48 KiB of a request's head. The store checks the limit of 8 KiB, but a longer
// head would end the instance before the store sees it.
const maxOptionsBytes = 44 << 10

type call struct {
	method     string
	query      url.Values
	byteRange  string
	metadata   Metadata
	conditions Conditions
	body       io.Reader
	size       int64
}

// description is an Object in the HTTP API.
type description struct {
	Key      string
	Size     int64
	ETag     string
	Uploaded int64 // in Unix milliseconds
	Metadata
}

func (d description) object() Object {
	return Object{d.Key, d.Size, d.ETag, time.UnixMilli(d.Uploaded), d.Metadata}
}

func jsonBody(v any) io.Reader {
	data, _ := json.Marshal(v) // the callers' values can be encoded
	return bytes.NewReader(data)
}

// send returns a successful response.
func (s Store) send(ctx context.Context, c call) (*http.Response, error) {
	if _, ok := c.body.(io.Closer); ok {
		c.body = io.NopCloser(c.body) // the data belongs to the caller
	}
	r, err := http.NewRequestWithContext(ctx, c.method, "http://"+string(s)+".blob.internal/?"+c.query.Encode(), c.body)
	if err != nil {
		return nil, fmt.Errorf("blob %s: %w", s, err)
	}
	if c.size > 0 {
		r.ContentLength = c.size
	}
	options, _ := json.Marshal(c.metadata) // all fields can be encoded
	encoded := url.PathEscape(string(options))
	if len(encoded) > maxOptionsBytes {
		return nil, &Error{s, http.StatusBadRequest, fmt.Sprintf(
			"the metadata has %d bytes when encoded, but the limit is 8192 bytes, and %d when encoded: store large values in an object", len(encoded), maxOptionsBytes)}
	}
	r.Header.Set(optionsHeader, encoded)
	for name, value := range map[string]string{"Range": c.byteRange, "If-Match": c.conditions.IfMatch, "If-None-Match": c.conditions.IfNoneMatch} {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("blob %s: %w", s, err)
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusNotFound:
		return nil, ErrNone
	case http.StatusNotModified, http.StatusPreconditionFailed:
		return nil, ErrCondition
	}
	// These texts only improve the message, so their errors do not matter.
	text, _ := io.ReadAll(resp.Body)
	ofHead, _ := url.PathUnescape(resp.Header.Get("Perigee-Blob-Error-Text"))
	return nil, &Error{s, resp.StatusCode, cmp.Or(strings.TrimSpace(string(text)), ofHead)}
}

// exchange decodes a successful response into out, unless that is nil.
func (s Store) exchange(ctx context.Context, c call, out any) error {
	resp, err := s.send(ctx, c)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if out == nil {
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		return fmt.Errorf("blob %s: read the response: %w", s, err)
	}
	return nil
}

func (s Store) read(ctx context.Context, c call) (Object, io.ReadCloser, error) {
	resp, err := s.send(ctx, c)
	if err != nil {
		return Object{}, nil, err
	}
	var d description
	text, err := url.PathUnescape(resp.Header.Get(optionsHeader))
	if err == nil {
		err = json.Unmarshal([]byte(text), &d)
	}
	if err != nil {
		resp.Body.Close()
		return Object{}, nil, fmt.Errorf("blob %s: read the response: %w", s, err)
	}
	return d.object(), resp.Body, nil
}
