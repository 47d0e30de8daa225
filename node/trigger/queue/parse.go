package queue

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

const (
	maxRequestBytes = 4 << 20 // bytes in the body of a request that sends messages

	// Attributes are delivered as headers, so they have the limits of a client's request headers.
	maxCloudEventAttributes = 128
	maxAttributeBytes       = 48 << 10
)

func httpErrorf(status int, format string, args ...any) error {
	return &kv.MessageError{Status: status, Text: fmt.Sprintf(format, args...)}
}

// readDelayAndBody returns the requested delay and the body.
func readDelayAndBody(r *http.Request) (time.Duration, []byte, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return 0, nil, httpErrorf(http.StatusBadRequest, "invalid query string: %v", err)
	}
	for name, values := range query {
		if name != "delay" || len(values) > 1 {
			return 0, nil, httpErrorf(http.StatusBadRequest, "unknown or repeated query parameter %.40q: a queue accepts only delay", name)
		}
	}
	var delay perigee.Duration
	if s := query.Get("delay"); s != "" {
		if err := delay.UnmarshalText([]byte(s)); err != nil || time.Duration(delay) > queueformat.MaxDelay {
			return 0, nil, httpErrorf(http.StatusBadRequest, "invalid delay %.20q: use a duration such as 30s, 10m or 24h, up to %dd", s, queueformat.MaxDelay/(24*time.Hour))
		}
	}
	body, err := readBody(buffers.Reader(r.Context(), r.Body, 2)) // as text, and as messages
	return time.Duration(delay), body, err
}

func readBody(r io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r, maxRequestBytes+1))
	if errors.Is(err, buffers.ErrExhausted) {
		return nil, httpErrorf(http.StatusServiceUnavailable, "nothing was queued, because %v", err)
	}
	if err != nil {
		return nil, httpErrorf(http.StatusBadRequest, "cannot read the request body, so nothing was queued: %v", err)
	}
	if len(body) > maxRequestBytes {
		return nil, httpErrorf(http.StatusRequestEntityTooLarge, "the request exceeds %d bytes: send fewer messages per request", maxRequestBytes)
	}
	return body, nil
}

// parseMessages returns the messages of a request. Each has an ID and a Header.
func parseMessages(h http.Header, body []byte) ([]Message, error) {
	events, err := parseEvents(h, body)
	if err != nil {
		return nil, err
	}
	list := make([]Message, len(events))
	for i, m := range events {
		size := len(m.ID)
		for name, values := range m.Header {
			value := strings.Join(values, ",")
			size += len(name) + len(value)
			if !utf8.ValidString(value) {
				return nil, httpErrorf(http.StatusBadRequest, "header %.40s is not valid UTF-8: percent-encode its UTF-8 bytes", name)
			}
		}
		if len(m.Header) > maxCloudEventAttributes || size > maxAttributeBytes {
			return nil, httpErrorf(http.StatusRequestEntityTooLarge, "message %.80q exceeds the limit of %d attributes or %d KiB of attributes: move them into its data", m.ID, maxCloudEventAttributes, maxAttributeBytes>>10)
		}
		list[i] = Message{ID: cmp.Or(m.ID, queueformat.NewID()), Header: m.Header, Body: m.Body}
	}
	return list, nil
}

// parseEvents parses the binary, structured and batched modes of the CloudEvents HTTP binding.
func parseEvents(h http.Header, body []byte) (events []*queueformat.Message, err error) {
	mediaType, _, _ := mime.ParseMediaType(h.Get("Content-Type"))
	if mediaType != queueformat.BatchType && mediaType != queueformat.StructuredType {
		// Structured events in other formats, such as Avro, also pass through as an opaque body.
		return []*queueformat.Message{{ID: queueformat.DecodeAttribute(h.Get("Ce-Id")), Header: eventHeaders(h), Body: body}}, nil
	}
	if body, err = decompress(h.Get("Content-Encoding"), body); err != nil {
		return nil, err
	}
	if mediaType == queueformat.BatchType {
		events, err = queueformat.ParseBatch(body)
	} else {
		events = make([]*queueformat.Message, 1)
		events[0], err = queueformat.ParseStructured(body)
	}
	if err != nil {
		return nil, httpErrorf(http.StatusBadRequest, "%v", err)
	}
	return events, nil
}

func decompress(encoding string, body []byte) ([]byte, error) {
	switch strings.ToLower(encoding) {
	case "", "identity":
		return body, nil
	case "gzip":
		r, err := gzip.NewReader(bytes.NewReader(body))
		if err != nil {
			return nil, httpErrorf(http.StatusBadRequest, "invalid gzip body: %v", err)
		}
		return readBody(r)
	}
	return nil, httpErrorf(http.StatusUnsupportedMediaType, "unsupported Content-Encoding %.20q: send JSON events uncompressed or with gzip", encoding)
}

// eventHeaders returns the request headers that are stored with a message.
func eventHeaders(h http.Header) http.Header {
	out := http.Header{}
	for name, values := range h {
		if strings.HasPrefix(name, "Ce-") || name == "Content-Type" || name == "Content-Encoding" {
			out[name] = values
		}
	}
	return out
}
