package main

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"sync"
	"sync/atomic"
)

// caProxy passes one request at a time to Pebble. Version 2.10.3 can deadlock if one client creates an order while
// another polls an authorization, which happens after a few thousand concurrent orders.
type caProxy struct {
	server *httptest.Server

	// hidesRetryAfter makes clients poll sooner, while a benchmark only prepares its certificates.
	hidesRetryAfter atomic.Bool
}

func startCAProxy(pebbleAddr, pebbleDir string, roots *x509.CertPool) (*caProxy, error) {
	cert, err := tls.LoadX509KeyPair(filepath.Join(pebbleDir, "cert.pem"), filepath.Join(pebbleDir, "key.pem"))
	if err != nil {
		return nil, err
	}

	// The Host header stays, so the URLs in Pebble's responses name the proxy.
	p := &caProxy{}
	pebble := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: pebbleAddr})
	pebble.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	pebble.ErrorLog = log.New(io.Discard, "", 0) // killed nodes abandon their requests
	pebble.ModifyResponse = func(resp *http.Response) error {
		if p.hidesRetryAfter.Load() {
			resp.Header.Del("Retry-After")
		}
		return nil
	}

	var mu sync.Mutex
	p.server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		pebble.ServeHTTP(w, r)
	}))
	p.server.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	p.server.Config.ErrorLog = pebble.ErrorLog
	p.server.StartTLS()
	return p, nil
}
