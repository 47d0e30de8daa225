package kv

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// Do serves a request to a bucket, at the primary or from a copy if the request allows that. It returns a response even
// if it returns an error.
func (s *Service) Do(function, bucket string, r *http.Request) (*http.Response, error) {
	if err := s.checkOwner(r.Context(), function, bucket); err != nil {
		closeBody(r)
		return group.ErrorResponse(r, err), err
	}
	resp, err := s.do(function, s.storedName(r.Context(), function, bucket), r)
	if err == nil {
		return resp, nil
	}
	if _, expected := errors.AsType[*group.StatusError](err); !expected && r.Context().Err() == nil {
		s.log.Error("bucket request failed", "function", function, "bucket", bucket, "err", err)
	}
	return group.ErrorResponse(r, err), err
}

// do validates a request and translates it into a form that can be repeated on any node with the same effect.
func (s *Service) do(function, bucket string, r *http.Request) (*http.Response, error) {
	if err := bufferBody(r); err != nil {
		return nil, err
	}
	r, err := checkParameters(r)
	if err != nil {
		return nil, err
	}
	if !isRead(r) {
		r = r.WithContext(r.Context())
		if r.Header = r.Header.Clone(); r.Header == nil {
			r.Header = http.Header{}
		}
		id := store.NewRequestID(s.cfg.Clock.Now())
		r.Header.Set(group.HeaderRequestID, hex.EncodeToString(id[:]))
		if err := moveTTLToMediaType(r, s.cfg.Clock.Now()); err != nil {
			return nil, err
		}
	}
	if declared := s.declaredInNATS(r.Context(), function, bucket); declared != nil {
		return s.serveRemote(function, bucket, *declared, r)
	}
	if isBatch(r) {
		return s.doBatch(function, bucket, r)
	}
	return s.admitAndRoute(function, bucket, r)
}

func isRead(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// bufferBody reads a request's body into memory, so that the request can be repeated.
func bufferBody(r *http.Request) error {
	if r.Body == nil || r.Body == http.NoBody {
		r.Body, r.GetBody = http.NoBody, nil
		return nil
	}
	defer r.Body.Close()
	limit := int64(nats.MaxValue)
	if r.Header.Get("Content-Type") == commandMediaType {
		limit *= 2 // a translated batch can be larger than its JSON
	}
	if r.ContentLength > limit {
		return errTooLarge
	}
	value, err := buffers.ReadAll(r.Context(), io.LimitReader(r.Body, limit+1), writeCopies)
	if errors.Is(err, buffers.ErrExhausted) {
		return group.BufferError(err)
	}
	if err != nil {
		return badRequest("the request body is incomplete, nothing was written: %v", err)
	}
	if int64(len(value)) > limit {
		return errTooLarge
	}
	setBody(r, value)
	return nil
}

var errTooLarge = group.Errorf(http.StatusRequestEntityTooLarge, "the value exceeds %d bytes: split it, or put it in a blob store", nats.MaxValue)

// bufferedBody is the body of a request after bufferBody.
type bufferedBody struct {
	*bytes.Reader
	data []byte
}

func (bufferedBody) Close() error { return nil }

func setBody(r *http.Request, data []byte) {
	r.GetBody = func() (io.ReadCloser, error) { return bufferedBody{bytes.NewReader(data), data}, nil }
	r.ContentLength, r.Body = int64(len(data)), bufferedBody{bytes.NewReader(data), data}
}

func bodyOf(r *http.Request) []byte {
	body, _ := r.Body.(bufferedBody)
	return body.data
}

// moveTTLToMediaType replaces the ttl parameter by an expiry time in the media type, which a retry does not extend.
func moveTTLToMediaType(r *http.Request, now time.Time) error {
	if r.URL.RawQuery == "" {
		return nil
	}
	q := r.URL.Query()
	if !q.Has("ttl") {
		return nil
	}
	mediaType, err := withTTL(r.Header.Get("Content-Type"), q.Get("ttl"), now)
	if err != nil {
		return err
	}
	u := *r.URL
	q.Del("ttl")
	u.RawQuery, r.URL = q.Encode(), &u
	r.Header.Set("Content-Type", mediaType)
	return nil
}

// maxTTL keeps expiry times within the 32 bits of store.ExpiresParameter.
const maxTTL = 50 * 365 * 24 * time.Hour

// withTTL adds an expiry time to a media type. ttl is a duration or a number of seconds.
func withTTL(mediaType, ttl string, now time.Time) (string, error) {
	text := ttl
	if _, err := strconv.ParseUint(ttl, 10, 64); err == nil {
		text += "s"
	}
	var d perigee.Duration
	if err := d.UnmarshalText([]byte(text)); err != nil || time.Duration(d) < time.Second || time.Duration(d) > maxTTL {
		return "", badRequest("invalid ttl %.20q: use a duration such as 60s, 10m or 30d, from one second to 50 years", ttl)
	}
	if mentionsExpiry(mediaType) {
		return "", badRequest("the value has both a ttl and an expiry in its Content-Type: use one of them")
	}
	expires := now.Add(time.Duration(d) + time.Second - 1).Unix()
	return fmt.Sprintf("%s%s%d", cmp.Or(mediaType, defaultMediaType), store.ExpiresParameter, expires), nil
}

func mentionsExpiry(mediaType string) bool {
	return strings.Contains(strings.ToLower(mediaType), "perigee-expires=")
}

// checkExpiry rejects an expiry parameter that would be ignored.
func checkExpiry(mediaType string) error {
	if _, ok := store.Expiry(mediaType); !ok && mentionsExpiry(mediaType) {
		return badRequest("invalid expiry in Content-Type: write %q and the Unix time in seconds", store.ExpiresParameter)
	}
	return nil
}
