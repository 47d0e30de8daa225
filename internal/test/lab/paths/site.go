//go:build linux

package paths

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// The URLs of a Site, for both of its clients. The page compresses to about a fifth, and the image not at all.
const (
	PageURL  = "http://site.lab/page"
	ImageURL = "http://site.lab/image"
)

const siteBodyBytes = 60_000

// Site is a Path whose reference server is also the origin of a function on the worker, and of a reverse proxy on the
// gateway's machine. That proxy has a pool of TCP connections and does not compress.
type Site struct {
	*Path
	Proxied *http.Client // like Forwarded, but reaches the reverse proxy

	proxy *http.Server
}

// StartSite starts a Path, the function and the reverse proxy. The caller must close the Site.
func StartSite(ctx context.Context, cfg Config) (*Site, error) {
	p, err := Start(ctx, cfg)
	if err != nil {
		return nil, err
	}

	s := &Site{Path: p, proxy: &http.Server{}}
	if err := s.start(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Site) start(ctx context.Context) error {
	origin := &url.URL{Scheme: "http", Host: netip.AddrPortFrom(s.Worker.Addr(), directPort).String()}
	if err := allowOutbound(ctx, s.Worker, origin.Host); err != nil {
		return err
	}
	if err := cluster.WaitInSync(ctx, time.Minute, s.Members()...); err != nil {
		return err
	}
	if err := s.deploy(ctx, "site", passingHandler(), fmt.Sprintf("next = %q\n", origin), s.Worker); err != nil {
		return err
	}

	ln, err := s.Gateway.Listen("127.0.0.1:0")
	if err != nil {
		return err
	}
	proxy := httputil.NewSingleHostReverseProxy(origin)
	proxy.Transport, s.proxy.Handler = s.Direct.Transport, proxy
	go func() { _ = s.proxy.Serve(ln) }() // ends with Close

	s.Proxied = &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: 100,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return s.Gateway.Dial(ctx, "tcp", ln.Addr().String())
		},
	}}
	return cluster.Until(ctx, time.Minute, "the first page", func() error {
		_, err := Send(ctx, s.Forwarded, PageURL, 0)
		return err
	})
}

// Close stops the reverse proxy and the Path.
func (s *Site) Close() error { return errors.Join(s.proxy.Close(), s.Path.Close()) }

// passingHandler returns an http-wasm module that passes every request on.
func passingHandler() []byte {
	var m wasmtest.Module
	m.Import("http_handler", "write_body", "iii:")
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0, wasmtest.Const64(1)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// referenceHandler serves the page and the image. For any other path, it discards the request body, and responds with as
// many bytes as the query parameter "bytes" says.
func referenceHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		n, _ := strconv.ParseInt(r.URL.Query().Get("bytes"), 10, 64)
		_, _ = io.Copy(io.Discard, r.Body) // the client reports errors
		_, _ = io.Copy(w, Zeros(n))
	})
	serve := func(path, contentType string, body []byte) {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", contentType)
			w.Header().Set("Content-Length", strconv.Itoa(len(body)))
			_, _ = w.Write(body)
		})
	}

	random := rand.NewChaCha8([32]byte{})
	image := make([]byte, siteBodyBytes)
	_, _ = random.Read(image) // never fails
	serve("/image", "image/jpeg", image)

	var page []byte
	for len(page) < siteBodyBytes {
		page = fmt.Appendf(page, "<li class=\"product\"><a href=\"/products/%x\">Details</a><span class=\"stock\">%d left</span></li>\n", random.Uint64(), random.Uint64()%1e6)
	}
	serve("/page", "text/html", page[:siteBodyBytes])
	return mux
}
