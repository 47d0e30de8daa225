package state

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// guest is how one revision of a function reaches state.
type guest struct {
	service  *Service
	function string
	buckets  map[string]perigee.Bucket
	next     http.RoundTripper
}

// Transport returns what sends the requests of a function whose manifest declares these buckets: those about state
// to their homes, the others to next.
func (s *Service) Transport(function string, buckets map[string]perigee.Bucket, next http.RoundTripper) http.RoundTripper {
	return &guest{s, function, buckets, next}
}

// RoundTrip answers a request. What is wrong with it is told by the response.
func (g *guest) RoundTrip(r *http.Request) (*http.Response, error) {
	bucket, ok := bucketOf(r.URL)
	if !ok {
		return g.next.RoundTrip(r)
	}
	declared, ok := g.buckets[bucket]
	if !ok {
		closeBody(r)
		return refuse(r, undeclared(g.function, bucket)), nil
	}
	if r.Method == http.MethodOptions { // whether there is such a bucket, which its home need not be asked
		closeBody(r)
		return respond(r, http.StatusNoContent, http.Header{"Allow": {"GET, HEAD, PUT, DELETE, POST"}}, nil), nil
	}
	r = r.WithContext(withDeclaration(r.Context(), declared))
	r.Method = cmp.Or(r.Method, http.MethodGet)
	h := http.Header{}
	maps.Copy(h, r.Header)
	delete(h, HeaderQuiet)
	if perigee.TriggerFrom(r.Context()) == perigee.TriggerState { // else a function would set itself off for ever
		h[HeaderQuiet] = []string{"1"}
	}
	r.Header = h
	resp, err := g.service.Do(g.function, bucket, r)
	if err != nil && r.Context().Err() != nil {
		return nil, err
	}
	return resp, nil
}

func closeBody(r *http.Request) {
	if r.Body != nil {
		r.Body.Close()
	}
}

const (
	moveTime  = 5 * time.Second // for a request to wait until all know who is home
	moveRetry = 5 * time.Millisecond
	askTime   = 10 * time.Second // for a home to begin its answer
	doubtTime = time.Second      // the same, if the cluster doubts that it is there, or a copy would do
)

// Do answers a request about a bucket: at its home, or from a copy if the request allows that. There is a response
// also if there is an error.
func (s *Service) Do(function, bucket string, r *http.Request) (*http.Response, error) {
	resp, err := s.do(function, bucket, r)
	if err == nil {
		return resp, nil
	}
	if p := (*problem)(nil); !errors.As(err, &p) && r.Context().Err() == nil {
		s.log.Error("answer for state", "function", function, "bucket", bucket, "err", err)
	}
	return refuse(r, err), err
}

func (s *Service) do(function, bucket string, r *http.Request) (*http.Response, error) {
	if err := buffer(r); err != nil {
		return nil, err
	}
	r, err := checkParameters(r)
	if err != nil {
		return nil, err
	}
	if declared := s.declaredInNATS(r.Context(), function, bucket); declared != nil {
		return s.serveRemote(function, bucket, *declared, r)
	}
	most, old := maxStale(r.Header)
	old = old && (r.Method == http.MethodGet || r.Method == http.MethodHead)
	for began := time.Now(); ; {
		h, err := Home(s.cfg.View(), function)
		if h == nil {
			return nil, &problem{http.StatusServiceUnavailable, err.Error()}
		}
		if old && h.Node != s.cfg.Self.ID {
			if resp := s.fromCopy(function, bucket, r, most); resp != nil {
				return resp, nil
			}
		}
		var resp *http.Response
		switch {
		case err != nil:
			err = &problem{http.StatusServiceUnavailable, err.Error()}
		case h.Node == s.cfg.Self.ID:
			resp, err = s.local(function, bucket, h, r)
		default:
			resp, err = s.ask(h.Node, function, bucket, r, old)
		}
		if err != nil && old && h.Standby != "" && h.Standby != s.cfg.Self.ID {
			if resp, err := s.ask(h.Standby, function, bucket, r, old); err == nil && resp.StatusCode != http.StatusMisdirectedRequest {
				return resp, nil
			}
		}
		moves := resp != nil && resp.StatusCode == http.StatusMisdirectedRequest || errors.Is(err, errMoves)
		if !moves {
			return resp, err
		}
		if resp != nil {
			why, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
			resp.Body.Close()
			err = errors.New(string(bytes.TrimSpace(why)))
		}
		if time.Since(began) > moveTime {
			return nil, &problem{http.StatusServiceUnavailable, fmt.Sprintf("the state of %s is on %s, which did not take the request within %v: %v", function, h.Node, moveTime, err)}
		}
		select { // the home has just changed, and not everybody knows it
		case <-time.After(moveRetry):
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}
}

// buffer reads the value that a request carries, so that it can be sent again.
func buffer(r *http.Request) error {
	if r.Body == nil || r.Body == http.NoBody {
		r.Body = http.NoBody
		return nil
	}
	defer r.Body.Close()
	if r.ContentLength > engine.MaxValue {
		return errTooLarge
	}
	value, err := io.ReadAll(io.LimitReader(r.Body, engine.MaxValue+1))
	if err != nil {
		return &problem{http.StatusBadRequest, fmt.Sprintf("the request body is incomplete, nothing was written: %v", err)}
	}
	if len(value) > engine.MaxValue {
		return errTooLarge
	}
	r.ContentLength = int64(len(value))
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(value)), nil }
	r.Body, _ = r.GetBody()
	return nil
}

var errTooLarge = &problem{http.StatusRequestEntityTooLarge, fmt.Sprintf("the value exceeds %d bytes: split it, or put it in an object store and save its URL here", engine.MaxValue)}

// local answers a request at the home.
func (s *Service) local(function, bucket string, h *perigee.Home, r *http.Request) (*http.Response, error) {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !reads && r.Method != http.MethodDelete {
		if err := s.cfg.Full(); err != nil {
			return nil, &problem{http.StatusInsufficientStorage, fmt.Sprintf("%s, the home of this bucket, takes no writes: %v", h.Node, err)}
		}
	}
	p, err := s.part(function)
	if errors.Is(err, engine.ErrLocked) {
		return s.askOther(function, bucket, h, r)
	}
	if err != nil {
		return nil, err
	}
	leave, err := s.enter(p, h)
	if err != nil {
		return nil, err
	}
	defer leave()
	b, err := s.bucket(p, bucket, h.Number, declarationFrom(r.Context()))
	if err != nil {
		return nil, err
	}
	if r.GetBody != nil {
		r.Body, _ = r.GetBody() // never fails
	}
	resp, err := b.serve(r, &s.listings)
	if !reads {
		p.wrote()
	}
	if errors.Is(err, engine.ErrFault) {
		err = &problem{http.StatusServiceUnavailable, fmt.Sprintf("%s, the home of this bucket: %v", h.Node, err)}
	}
	return resp, err
}

// fromCopy answers a request from the copy that is here; nil = there is none, or it is too old.
func (s *Service) fromCopy(function, bucket string, r *http.Request, most time.Duration) *http.Response {
	s.mu.Lock()
	p := s.parts[function]
	s.mu.Unlock()
	if p == nil {
		return nil
	}
	p.mu.Lock()
	b, age := p.buckets[bucket], time.Since(p.whole)
	whole := !p.whole.IsZero()
	p.mu.Unlock()
	if b == nil || !whole || age > most || b.Info().Partial {
		return nil
	}
	resp, err := b.serve(r, &s.listings)
	if err != nil {
		resp = refuse(r, err)
	}
	resp.Header.Set("Age", strconv.Itoa(int(age/time.Second)))
	return resp
}

// passed are the fields of a request that mean something here.
var passed = []string{"Content-Type", "If-Match", "If-None-Match", "Cache-Control", HeaderQuiet}

// outgoing returns a guest's request as another process is asked, with the guest's URL in the query.
func outgoing(ctx context.Context, path string, r *http.Request) *http.Request {
	out := (&http.Request{
		Method: r.Method, Host: "perigee", Header: http.Header{}, Body: http.NoBody, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		URL: &url.URL{Scheme: "http", Host: "perigee", Path: path, RawQuery: url.Values{"uri": {r.URL.RequestURI()}}.Encode()},
	}).WithContext(ctx)
	sendDeclaration(out)
	for _, f := range passed {
		if v := r.Header.Values(f); len(v) > 0 {
			out.Header[f] = v
		}
	}
	if r.GetBody != nil {
		out.ContentLength = r.ContentLength
		out.Body, _ = r.GetBody() // never fails
	}
	return out
}

// ask has another node answer.
func (s *Service) ask(node perigee.NodeID, function, bucket string, r *http.Request, hurry bool) (*http.Response, error) {
	limit := askTime
	if p := s.cfg.View().Observed.Nodes[node]; hurry || p == nil || p.State != perigee.NodeAlive {
		limit = doubtTime
	}
	late := fmt.Errorf("no answer within %v", limit)
	ctx, cancel := context.WithCancelCause(r.Context())
	timer := time.AfterFunc(limit, func() { cancel(late) })
	resp, err := s.cfg.Control(node).RoundTrip(outgoing(ctx, "/buckets/"+function+"/"+bucket, r))
	if err == nil && timer.Stop() {
		resp.Request, resp.Body = r, &body{resp.Body, cancel}
		return resp, nil
	}
	if err == nil {
		resp.Body.Close()
		err = late
	}
	cancel(nil)
	if r.Context().Err() != nil {
		return nil, context.Cause(r.Context())
	}
	text := "the state of %s is on %s, which can't be reached from %s: %v"
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		text += "; it may have been written or not"
	} else if !hurry {
		text += "; a request with Cache-Control: max-stale gets the copy on another node, if there is one"
	}
	return nil, &problem{http.StatusServiceUnavailable, fmt.Sprintf(text, function, node, s.cfg.Self.ID, err)}
}

// body is the body of another node's answer; closing it ends the request.
type body struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

// Close ends the request.
func (b *body) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

// Handle answers other nodes.
func (s *Service) Handle(mux *http.ServeMux) {
	mux.HandleFunc("/buckets/{function}/{bucket}", s.admitted(s.answer)) // ?uri= the guest's
	mux.HandleFunc("POST /state/found/{function}", s.admitted(func(r *http.Request) (*http.Response, error) {
		return respond(r, http.StatusNoContent, http.Header{}, nil), s.Found(r.Context(), r.PathValue("function"))
	}))
	mux.HandleFunc("POST /state/log/{function}", s.admitted(s.serveLog))
	mux.HandleFunc("POST /state/lacks/{function}/{bucket}", s.asHome((*bucket).answerLacks))
	mux.HandleFunc("POST /state/stamps/{function}/{bucket}", s.asHome((*bucket).answerStamps))
	mux.HandleFunc("POST /state/yield/{function}/{bucket}", s.admitted(s.serveYield))
	s.serveManage(mux)
	mux.HandleFunc("POST /state/take/{function}", answering(s.serveTake)) // a home that is none any more is asked, too
}

// admitted is for requests of nodes that may have the state of the function named.
func (s *Service) admitted(answer func(*http.Request) (*http.Response, error)) http.HandlerFunc {
	return answering(func(r *http.Request) (*http.Response, error) {
		if err := s.admit(r); err != nil {
			return nil, err
		}
		return answer(r)
	})
}

func answering(answer func(*http.Request) (*http.Response, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		deadline := http.NewResponseController(w).SetWriteDeadline // a mesh stream has one
		_ = deadline(time.Time{})                                  // a move takes as long as the bucket is large
		resp, err := answer(r)
		if err != nil {
			resp = refuse(r, err)
		}
		defer resp.Body.Close()
		for k, v := range resp.Header {
			w.Header()[k] = v
		}
		w.WriteHeader(resp.StatusCode)
		for err = nil; err == nil; _, err = io.CopyN(w, resp.Body, engine.MaxValue) {
			_ = deadline(time.Now().Add(pageTime))
		}
		if err != io.EOF { // whoever asked must not take a part for all
			panic(http.ErrAbortHandler)
		}
	}
}

var errNoPeer = &problem{http.StatusForbidden, "only nodes may ask for state"}

func (s *Service) admit(r *http.Request) error {
	peer, ok := s.cfg.Peer(r)
	if !ok {
		return errNoPeer
	}
	return Allows(s.cfg.View(), r.PathValue("function"), peer)
}

// answer answers the request of a guest on another node, from what is here.
func (s *Service) answer(r *http.Request) (*http.Response, error) {
	function, bucket := r.PathValue("function"), r.PathValue("bucket")
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		return nil, &problem{http.StatusBadRequest, err.Error()}
	}
	r = r.WithContext(receiveDeclaration(r))
	r.URL = u
	h, err := Home(s.cfg.View(), function)
	if err == nil && h.Node == s.cfg.Self.ID {
		if err := buffer(r); err != nil {
			return nil, err
		}
		return s.local(function, bucket, h, r)
	}
	if most, old := maxStale(r.Header); old && (r.Method == http.MethodGet || r.Method == http.MethodHead) {
		if resp := s.fromCopy(function, bucket, r, most); resp != nil {
			return resp, nil
		}
	}
	return nil, &problem{http.StatusMisdirectedRequest, fmt.Sprintf("%s is not the home of the state of %s", s.cfg.Self.ID, function)}
}
