package s3test

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"

	"github.com/perigee-edge/perigee/storage/blob"
)

// Fault is what a Proxy does to a request.
type Fault int

// The faults.
const (
	Pass         Fault = iota
	Refuse             // answer 503
	Hang               // never answer
	LoseResponse       // carry out the request, and close the connection
	CutResponse        // close the connection in the middle of the response's body
)

// Proxy stands between a Server and its clients.
type Proxy struct {
	blob.S3Config // the Server's, with the endpoint of the proxy

	Requests atomic.Int64
	Uploaded atomic.Int64 // the bytes in the bodies of requests

	choose atomic.Pointer[func(*http.Request, []byte) Fault]
	next   http.Handler
	server *httptest.Server
}

// Proxy starts a proxy without faults. The caller must close it.
func (s *Server) Proxy() *Proxy {
	p := &Proxy{S3Config: s.S3Config, next: &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host, _ = strings.Cut(s.Endpoint, "://") },
		Transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 32},
		ErrorLog:  log.New(io.Discard, "", 0),
	}}
	p.Set(Pass)
	p.server = httptest.NewServer(http.HandlerFunc(p.serve))
	p.Endpoint = p.server.URL
	return p
}

// Set applies one fault to all later requests.
func (p *Proxy) Set(f Fault) { p.Inject(func(*http.Request, []byte) Fault { return f }) }

// Inject lets a function choose the fault of each later request. Its calls may be concurrent.
func (p *Proxy) Inject(choose func(r *http.Request, body []byte) Fault) { p.choose.Store(&choose) }

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	p.Requests.Add(1)
	p.Uploaded.Add(int64(len(body)))
	switch fault := (*p.choose.Load())(r, body); fault {
	case Pass:
		p.next.ServeHTTP(w, r)
	case Refuse:
		w.WriteHeader(http.StatusServiceUnavailable)
	case Hang:
		<-r.Context().Done()
		panic(http.ErrAbortHandler)
	default:
		response := httptest.NewRecorder()
		p.next.ServeHTTP(response, r)
		if fault == CutResponse {
			for name, values := range response.Header() {
				w.Header()[name] = values
			}
			w.WriteHeader(response.Code)
			_, _ = w.Write(response.Body.Bytes()[:response.Body.Len()/2]) // the client may have left
			_ = http.NewResponseController(w).Flush()
		}
		panic(http.ErrAbortHandler)
	}
}

// Disconnect ends the requests in progress, including those that hang.
func (p *Proxy) Disconnect() { p.server.CloseClientConnections() }

// Close stops the proxy.
func (p *Proxy) Close() { p.server.Config.Close() }
