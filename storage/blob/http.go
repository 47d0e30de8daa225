package blob

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

// docs/reference/state-api.md describes the HTTP API. Released clients depend on it.

const (
	// HostSuffix follows the name of a store in the URL of a guest's request.
	HostSuffix = ".blob.internal"
	// Header holds percent-encoded JSON: options in a request, and the Object in the response to a GET or HEAD.
	Header = "Perigee-Blob"
	// HeaderError holds Error.Code.
	HeaderError = "Perigee-Blob-Error"

	maxJSONBytes = 8 << 20 // enough for maxKeys keys of escaped characters
)

// Transport returns the RoundTripper for the requests of a revision's guests to their stores. An invalid request gets an
// error response, not an error.
func (s *Service) Transport(m *perigee.Manifest) http.RoundTripper { return guestTransport{s, m} }

type guestTransport struct {
	service  *Service
	manifest *perigee.Manifest
}

func (t guestTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	began, name := time.Now(), strings.TrimSuffix(strings.ToLower(r.URL.Host), HostSuffix)
	l, err := t.service.openForGuest(t.manifest, name)
	if r.Body != nil {
		defer r.Body.Close()
	}
	if err != nil {
		return l.errorResponse(r, err), nil
	}
	if MayReadLocally(t.manifest, t.manifest.Blobs[name], r) {
		r = r.WithContext(context.WithValue(r.Context(), localReadKey{}, true))
	}
	resp, err := l.serve(r, t.manifest, name)
	if err != nil && r.Context().Err() != nil {
		return nil, err
	}
	if p, ok := errors.AsType[*group.StatusError](err); ok && p.Status == http.StatusForbidden { // the guest runs here, so the rule is new
		err = unavailable("%s may not handle the state of %s, whose placement is changing", t.service.cfg.Self.ID, l.function)
	}
	if err != nil {
		resp = l.errorResponse(r, err)
	}
	if observe := t.service.cfg.Observe; observe != nil {
		observe(r.Method != "" && r.Method != http.MethodGet && r.Method != http.MethodHead, resp.StatusCode, time.Since(began))
	}
	return resp, nil
}

// Do serves an operator's request to a store as if the function had made it.
func (s *Service) Do(function, name string, r *http.Request) *http.Response {
	l := s.open(function, name, nil)
	if perigee.CheckLabel(function) != nil || perigee.CheckLabel(name) != nil {
		return l.errorResponse(r, l.errNoSuchStore())
	}
	if err := s.checkOperatorAccess(function, name); err != nil {
		return l.errorResponse(r, err)
	}
	var live *perigee.Manifest
	if fn := s.cfg.View().Desired.Functions[function]; fn != nil {
		live = &fn.Live.Manifest
	}
	resp, err := l.serve(r, live, name)
	if err != nil {
		return l.errorResponse(r, err)
	}
	return resp
}

func (l *located) errorResponse(r *http.Request, err error) *http.Response {
	e := ErrorOf(err)
	if e.Code == codeInternal && r.Context().Err() == nil {
		l.log.Error("blob request failed", "function", l.function, "store", l.name, "err", err)
	}
	h := http.Header{"Content-Type": {"text/plain; charset=utf-8"}, HeaderError: {strconv.Itoa(e.Code)}}
	if r.Method == http.MethodHead { // which has no body for the text
		h.Set(HeaderError+"-Text", url.PathEscape(e.Text))
	}
	return group.Respond(r, e.Status, h, []byte(e.Text+"\n"))
}

// serve answers for the function with manifest m, which knows the store by a name. m is nil if the function was removed.
func (l *located) serve(r *http.Request, m *perigee.Manifest, name string) (*http.Response, error) {
	in, err := parseRequest(r)
	if err != nil {
		return nil, err
	}

	ctx, q, key := r.Context(), in.query, in.key
	var result any
	switch in.action {
	case actionList:
		var o ListOptions
		if o, err = parseListOptions(q); err == nil {
			result, err = l.List(ctx, o)
		}
	case actionGet:
		return l.serveObject(r, in)
	case actionPut:
		result, err = l.Put(ctx, key, in.body, in.size, in.options)
	case actionDelete:
		err = l.Delete(ctx, key)
	case actionDeleteMany:
		var keys []string
		if err = decodeJSON(in.body, &keys); err == nil {
			err = l.Delete(ctx, keys...)
		}
	case actionCreateUpload:
		var id string
		id, err = l.CreateUpload(ctx, key, in.options.Metadata)
		result = map[string]string{"uploadId": id}
	case actionPutPart:
		number, _ := strconv.Atoi(q.Get("partNumber")) // PutPart refuses 0
		result, err = l.PutPart(ctx, key, q.Get("uploadId"), number, in.body, in.size)
	case actionCompleteUpload:
		var parts []Part
		if err = decodeJSON(in.body, &parts); err == nil {
			result, err = l.CompleteUpload(ctx, key, q.Get("uploadId"), parts)
		}
	case actionSign:
		result, err = l.sign(ctx, m, name, in) // the signed URL is on a route of the function, so it needs m
	case actionRevokeURLs:
		err = l.revokeURLs(ctx) // replaces the store's signing key, and waits until no node uses the old one
	case actionAbortUpload:
		err = l.AbortUpload(ctx, key, q.Get("uploadId"))
	}
	if err != nil {
		return nil, err
	}

	if result == nil {
		return group.Respond(r, http.StatusNoContent, http.Header{}, nil), nil
	}
	resp, err := group.RespondJSON(r, result)
	if o, ok := result.(*Object); ok && err == nil {
		resp.Header.Set("Etag", `"`+o.ETag+`"`)
	}
	return resp, err
}

func decodeJSON(body io.Reader, v any) error {
	d := json.NewDecoder(io.LimitReader(body, maxJSONBytes))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return invalid("invalid JSON: %v", err)
	}
	return nil
}

func (l *located) serveObject(r *http.Request, in *parsedRequest) (resp *http.Response, err error) {
	o, body, err := read(r, l, in.key, GetOptions{ParseRange(r.Header.Get("Range")), in.options.OnlyIf})
	switch {
	case isNotModified(err, in.options.OnlyIf, o):
		resp = group.Respond(r, http.StatusNotModified, http.Header{}, nil)
	case errors.Is(err, ErrPrecondition):
		resp = l.errorResponse(r, err)
	case errors.Is(err, ErrRange):
		resp = l.errorResponse(r, err)
		resp.Header.Set("Content-Range", fmt.Sprintf("bytes */%d", o.Size))
	case err != nil:
		return nil, err
	default:
		resp = respondWithData(r, o, body) // Content-Encoding is only in Header, because an HTTP client would decode the body
	}
	description, _ := json.Marshal(o) // all fields can be encoded
	resp.Header.Set(Header, url.PathEscape(string(description)))
	setValidators(resp.Header, o)
	return resp, nil
}
