package state

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/state/engine"
)

// store has the keys of a bucket: this node's disk, or the operator's NATS.
type store interface {
	ID() string
	Info() engine.Info
	History(key string) ([]*engine.Entry, error)
	List(prefix string, from uint64, limit int) (list []*engine.Entry, next uint64, err error)

	read(key string) (*engine.Entry, error) // nil = it has no value
	// write writes an entry, and gives it its version. If there is a decide, that gets what the key has, may change the
	// entry, and says whether to write it; nobody writes the key in between. It may be asked more than once.
	write(ctx context.Context, e *engine.Entry, decide func(old *engine.Entry) bool) error
}

// gone reports whether an entry has no value any more.
func gone(s store, e *engine.Entry) bool {
	age := s.Info().Limits.Age
	return e.Removed || age > 0 && time.Since(e.Time) > age || expired(e)
}

// handler gives the requests of guests their meaning.
type handler struct {
	store
	listings *listings
}

// serve answers a request about a key, or lists them.
func (b handler) serve(r *http.Request) (*http.Response, error) {
	key, err := keyOf(r.URL)
	if err != nil {
		return nil, err
	}
	if key == "" {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			return nil, &problem{http.StatusBadRequest, "the key is empty: put it in the path, as in http://cart.state.internal/anna"}
		}
		return b.list(r)
	}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		if q := r.URL.Query(); q.Has("history") {
			return b.history(r, key)
		}
		return b.get(r, key)
	case http.MethodPut:
		return b.put(r, key)
	case http.MethodDelete:
		return b.replace(r, &engine.Entry{Key: key, Removed: true})
	case http.MethodPost:
		return b.add(r, key)
	}
	return nil, &problem{http.StatusMethodNotAllowed, fmt.Sprintf("%.20s is not supported: use GET, HEAD, PUT, DELETE, or POST with ?add=1", r.Method)}
}

func (b handler) get(r *http.Request, key string) (*http.Response, error) {
	e, err := b.read(key)
	if version := r.URL.Query().Get("version"); version != "" && err == nil {
		e, err = b.earlier(key, version)
	}
	if err != nil {
		return nil, err
	}
	if e == nil {
		return nil, &problem{http.StatusNotFound, fmt.Sprintf("%.80q has no value", key)}
	}
	h := head(e)
	if !precondition(r.Header, e) {
		if len(r.Header.Values("If-Match")) > 0 && !matches(r.Header.Values("If-Match"), e) {
			return respond(r, http.StatusPreconditionFailed, h, nil), nil
		}
		return respond(r, http.StatusNotModified, h, nil), nil
	}
	h.Set("Content-Type", "application/octet-stream")
	if e.Type != "" {
		h.Set("Content-Type", e.Type)
	}
	return respond(r, http.StatusOK, h, e.Value), nil
}

// earlier returns what a key had with an ETag; nil = that is gone, or never was.
func (b handler) earlier(key, version string) (*engine.Entry, error) {
	list, err := b.History(key)
	for _, e := range list {
		if strings.Trim(etag(e.Version), `"`) == strings.Trim(version, `"`) && !gone(b, e) {
			return e, nil
		}
	}
	return nil, err
}

// history answers GET /KEY?history with the values that are kept, the latest first.
func (b handler) history(r *http.Request, key string) (*http.Response, error) {
	list, err := b.History(key)
	if err != nil {
		return nil, err
	}
	out := List{Keys: []Listed{}}
	for _, e := range slices.Backward(list) {
		if !gone(b, e) {
			out.Keys = append(out.Keys, Listed{e.Key, etag(e.Version), len(e.Value), e.Time})
		}
	}
	body, err := json.Marshal(out)
	if err != nil {
		return nil, err
	}
	return respond(r, http.StatusOK, http.Header{"Content-Type": {"application/json"}}, append(body, '\n')), nil
}

func head(e *engine.Entry) http.Header {
	return http.Header{"Etag": {etag(e.Version)}, "Last-Modified": {e.Time.Format(http.TimeFormat)}}
}

func (b handler) put(r *http.Request, key string) (*http.Response, error) {
	value, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	return b.replace(r, &engine.Entry{Key: key, Type: r.Header.Get("Content-Type"), Value: value})
}

// replace writes an entry if the request's conditions hold. To remove what is not there is nothing to write.
func (b handler) replace(r *http.Request, e *engine.Entry) (*http.Response, error) {
	if err := checkExpiry(e); err != nil {
		return nil, err
	}
	var old *engine.Entry
	var decide func(*engine.Entry) bool
	if e.Removed || conditional(r.Header) {
		decide = func(now *engine.Entry) bool {
			old = now
			return precondition(r.Header, old) && (old != nil || !e.Removed)
		}
	}
	if err := b.commit(r, e, decide); err != nil {
		return nil, err
	}
	h := http.Header{}
	if !precondition(r.Header, old) {
		if old != nil {
			h = head(old)
		}
		return respond(r, http.StatusPreconditionFailed, h, fmt.Appendf(nil, "precondition failed for %.80q: read it again\n", e.Key)), nil
	}
	if old != nil || !e.Removed {
		h.Set("Etag", etag(e.Version))
	}
	return respond(r, http.StatusNoContent, h, nil), nil
}

// commit is write for a request.
func (b handler) commit(r *http.Request, e *engine.Entry, decide func(old *engine.Entry) bool) error {
	e.Quiet = r.Header.Get(HeaderQuiet) != ""
	err := b.write(r.Context(), e, decide)
	if errors.Is(err, engine.ErrFull) {
		info := b.Info()
		return &problem{http.StatusInsufficientStorage, fmt.Sprintf("bucket %s is full (limit %d bytes): delete keys, or raise state.%s.size in perigee.toml", info.Name, info.Limits.Size, info.Name)}
	}
	return err
}

// add adds to the number that a key has, and returns the sum. No addition is lost, however many come at once.
func (b handler) add(r *http.Request, key string) (*http.Response, error) {
	n, err := strconv.ParseInt(r.URL.Query().Get("add"), 10, 64)
	if err != nil {
		return nil, &problem{http.StatusBadRequest, "POST adds to a number: say how much, like ?add=1; PUT writes a value"}
	}
	e := &engine.Entry{Key: key, Type: "text/plain; charset=utf-8"}
	var conflict error
	err = b.commit(r, e, func(old *engine.Entry) bool {
		if e.Value, conflict = sum(old, n); !precondition(r.Header, old) {
			conflict = &problem{http.StatusPreconditionFailed, fmt.Sprintf("precondition failed for %.80q: read it again", key)}
		}
		return conflict == nil
	})
	if err := cmp.Or(err, conflict); err != nil {
		return nil, err
	}
	return respond(r, http.StatusOK, http.Header{"Etag": {etag(e.Version)}}, e.Value), nil
}

// sum returns the number that an entry has, 0 for none, and n together.
func sum(old *engine.Entry, n int64) ([]byte, error) {
	if old == nil {
		return strconv.AppendInt(nil, n, 10), nil
	}
	was, err := strconv.ParseInt(strings.TrimSpace(string(old.Value)), 10, 64)
	if err != nil {
		return nil, &problem{http.StatusConflict, fmt.Sprintf("%.80q is %.20q, which is not an integer: nothing was added", old.Key, old.Value)}
	}
	if (was+n > was) != (n > 0) {
		return nil, &problem{http.StatusConflict, fmt.Sprintf("the sum of %d and %d does not fit in 64 bits: nothing was added", was, n)}
	}
	return strconv.AppendInt(nil, was+n, 10), nil
}

// respond makes a response. Its length is that of the body, also where the request wants none.
func respond(r *http.Request, status int, h http.Header, body []byte) *http.Response {
	resp := &http.Response{
		Status: strconv.Itoa(status) + " " + http.StatusText(status), StatusCode: status, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: h, Trailer: http.Header{}, ContentLength: int64(len(body)), Body: http.NoBody, Request: r,
	}
	if status != http.StatusNoContent && status != http.StatusNotModified {
		h.Set("Content-Length", strconv.Itoa(len(body)))
		if r.Method != http.MethodHead && len(body) > 0 {
			resp.Body = io.NopCloser(bytes.NewReader(body))
		}
	}
	return resp
}

// refuse makes a response of an error.
func refuse(r *http.Request, err error) *http.Response {
	status, p := http.StatusInternalServerError, (*problem)(nil)
	if errors.As(err, &p) {
		status = p.status
	}
	return respond(r, status, http.Header{"Content-Type": {"text/plain; charset=utf-8"}}, []byte(err.Error()+"\n"))
}
