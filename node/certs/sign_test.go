package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// One unresponsive signer among several adds little delay.
func TestSignerIssuesCertificatesOnlyForHostsOfDeployedFunctions(t *testing.T) {
	t.Parallel()
	s := alone(t)
	s.declare("site", perigee.Policy{})
	web := NewSigner(s.config, nil)
	h := web.Handler()
	request := func(names ...string) []byte {
		t.Helper()
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: names}, key)
		if err != nil {
			t.Fatal(err)
		}
		return der
	}
	good := request("site.localhost")
	for what, c := range map[string]struct {
		body   string
		status int
		words  string
	}{
		"right":           {string(good), 200, "BEGIN CERTIFICATE"},
		"unknown host":    {string(request("other.localhost")), 403, "no function serves"},
		"one of them":     {string(request("site.localhost", "other.localhost")), 403, "no function serves"},
		"no name":         {string(request()), 403, "no DNS name"},
		"junk":            {"junk", 403, ""},
		"changed":         {string(good[:len(good)-1]) + "x", 403, ""},
		"too large":       {strings.Repeat("x", maxCSRBytes+1), 400, "too large"},
		"nothing is sent": {"", 403, ""},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("POST", "/web/sign", strings.NewReader(c.body)))
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.words) {
			t.Errorf("%s: %d %s, want %d and %q", what, w.Code, w.Body, c.status, c.words)
		}
	}
	limited := false
	for range 10 * signRequestsPerSecond {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("POST", "/web/sign", strings.NewReader("junk")))
		limited = limited || w.Code == http.StatusTooManyRequests
	}
	if !limited {
		t.Error("any number of requests is looked at")
	}

	// Continue as a node that is not a signer.
	asks := *web
	asks.ca = nil
	var asked []perigee.NodeID
	asks.sortByDistance = func([]perigee.NodeID) []perigee.NodeID {
		return []perigee.NodeID{"silent", "liar", "fra-1", "spare", "more"}
	}
	asks.controlTransport = func(id perigee.NodeID) http.RoundTripper {
		asked = append(asked, id)
		switch id {
		case "silent":
			return member.Peer(func(r *http.Request) (*http.Response, error) { <-r.Context().Done(); return nil, r.Context().Err() })
		case "liar":
			return member.FixedResponsePeer(http.StatusForbidden, []byte("not today"))
		}
		return member.FixedResponsePeer(http.StatusOK, []byte("a chain"))
	}
	_, err := asks.Sign(t.Context(), good)
	if err == nil || len(asked) != 1 {
		t.Errorf("there is one signer, and it is silent: %v, asked %v", err, asked)
	}
	w := httptest.NewRecorder()
	asks.Handler().ServeHTTP(w, httptest.NewRequest("POST", "/web/sign", strings.NewReader(string(good))))
	if w.Code != http.StatusForbidden || !strings.Contains(w.Body.String(), "not a signer") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
	asks.controlTransport = func(perigee.NodeID) http.RoundTripper {
		return member.Peer(func(*http.Request) (*http.Response, error) { return nil, errors.New("unreachable") })
	}
	_, err = asks.Sign(t.Context(), good)
	member.WantErr(t, "no signer answers", err, "silent: unreachable")
}
