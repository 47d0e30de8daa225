package peerlink

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestRevocationClosesOpenConnections(t *testing.T) {
	m := newMesh(t)
	a, _ := m.node("a", func(c *Config) { c.Allow = nil }) // a does not know that it is revoked
	ended := make(chan struct{})
	b, _ := m.node("b", hops(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stall" {
			stall(ended)(w, r)
			return
		}
		accepting(w, r)
	}))
	hopOK(t, a, "b", request(t, "GET", "http://f/", ""))
	resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/stall", ""))
	if err != nil {
		t.Fatal(err)
	}
	b.CloseUnauthorized()
	if !b.Connected("a") {
		t.Fatal("recheck closed a connection that is allowed")
	}
	m.revoke("a")
	b.CloseUnauthorized()
	if _, err := io.ReadAll(resp.Body); !errors.Is(err, ErrIdentityRefused) {
		t.Errorf("request under way: %v", err)
	}
	<-ended
	poll.Until(t, "connections close", func() bool { return !b.Connected("a") && !a.Connected("b") })
	for range 2 { // the second error may come from the dial backoff
		_, err = a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
		var he *perigee.HopError
		if !errors.As(err, &he) || he.Code != perigee.RefusedUnreachable || !errors.Is(err, ErrIdentityRefused) {
			t.Errorf("after revocation: %v", err)
		}
	}
	if _, err := a.Control("b").RoundTrip(request(t, "GET", "http://b/", "")); !errors.Is(err, ErrIdentityRefused) {
		t.Errorf("control after revocation: %v", err)
	}
}

func TestRevokedPeerIsNotDialled(t *testing.T) {
	m := newMesh(t)
	a, _ := m.node("a", nil)
	m.node("b", hops(accepting))
	m.revoke("b")
	_, err := a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
	var he *perigee.HopError
	if !errors.As(err, &he) || he.Code != perigee.RefusedUnreachable || !strings.Contains(err.Error(), "revoked") {
		t.Errorf("got %v", err)
	}
}

func TestNodeOfAnotherClusterIsRejected(t *testing.T) {
	m, other := newMesh(t), newMesh(t)
	a, _ := m.node("a", nil)
	stranger, _ := other.node("s", hops(accepting))
	m.setAddr("s", stranger.Addr())
	_, err := a.RoundTripHop("s", request(t, "GET", "http://f/", ""))
	var he *perigee.HopError
	if !errors.As(err, &he) || he.Code != perigee.RefusedUnreachable || !strings.Contains(err.Error(), "cannot verify the node's certificate") {
		t.Errorf("got %v", err)
	}
}

func TestDialRejectsWrongNodeAtAddress(t *testing.T) {
	m := newMesh(t)
	a, _ := m.node("a", nil)
	b, _ := m.node("b", hops(accepting))
	m.setAddr("c", b.Addr())
	_, err := a.RoundTripHop("c", request(t, "GET", "http://f/", ""))
	if err == nil || !strings.Contains(err.Error(), "a different node, b, is listening") {
		t.Errorf("got %v", err)
	}
}

func TestForwardingToUnreachableNodeLeavesBodyUnread(t *testing.T) {
	m := newMesh(t)
	a, _ := m.node("a", func(c *Config) { c.DialTimeout = 50 * time.Millisecond })
	m.setAddr("gone", netip.MustParseAddrPort("127.0.0.1:9"))
	for _, id := range []perigee.NodeID{"gone", "unknown"} {
		r := request(t, "POST", "http://f/", "body")
		_, err := a.RoundTripHop(id, r)
		var he *perigee.HopError
		if !errors.As(err, &he) || he.Code != perigee.RefusedUnreachable || he.Err == nil {
			t.Errorf("%s: got %v", id, err)
		}
		if b, _ := io.ReadAll(r.Body); string(b) != "body" {
			t.Errorf("%s: body touched", id)
		}
	}
}

func TestForwardingFailsIfPeerDoesNotOfferProtocol(t *testing.T) {
	m := newMesh(t)
	a, _ := m.node("a", nil)
	m.node("b", nil)
	_, err := a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
	if err == nil || !strings.Contains(err.Error(), "does not offer this protocol") {
		t.Errorf("got %v", err)
	}
}

func TestJoinConnectionHasTLSStateButNoPeerIdentity(t *testing.T) {
	m := newMesh(t)
	b, _ := m.node("b", func(c *Config) {
		c.Join = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			cs, ok := TLSFrom(r.Context())
			if _, isPeer := PeerFrom(r.Context()); isPeer || !ok {
				t.Error("a joiner is no peer and has a TLS state")
			}
			if _, isPerson := AdminKeyFrom(r.Context()); isPerson {
				t.Error("a joiner is no person")
			}
			key, err := cs.ExportKeyingMaterial(identity.ExporterLabel, nil, 32)
			if err != nil {
				t.Error(err)
			}
			_, _ = w.Write(key)
		})
	})
	var seen *x509.Certificate
	c, err := Dial(t.Context(), b.Addr().String(), identity.JoinClientTLS(ALPNJoin, func(root *x509.Certificate) error {
		seen = root
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	resp, err := c.RoundTrip(request(t, "POST", "http://b/join", "csr"))
	if err != nil {
		t.Fatal(err)
	}
	theirs := readBody(t, resp)
	cs := c.TLS()
	ours, err := cs.ExportKeyingMaterial(identity.ExporterLabel, nil, 32)
	if err != nil || !bytes.Equal(ours, []byte(theirs)) {
		t.Errorf("exporters differ: %x, %x, %v", ours, theirs, err)
	}
	if !seen.Equal(m.root()) {
		t.Error("check did not see the root")
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	if _, err := c.RoundTrip(request(t, "GET", "http://b/", "")); err == nil {
		t.Error("round trip after close")
	}
}

func TestJoinFailsIfClientRejectsClusterRootCertificate(t *testing.T) {
	m := newMesh(t)
	b, _ := m.node("b", func(c *Config) { c.Join = http.NotFoundHandler() })
	_, err := Dial(t.Context(), b.Addr().String(), identity.JoinClientTLS(ALPNJoin, func(*x509.Certificate) error { return errors.New("another cluster") }))
	if err == nil || !strings.Contains(err.Error(), "another cluster") {
		t.Errorf("got %v", err)
	}
}

func TestAdminConnectionExposesClientKey(t *testing.T) {
	m := newMesh(t)
	b, _ := m.node("b", func(c *Config) {
		c.Admin = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			key, ok := AdminKeyFrom(r.Context())
			if _, isPeer := PeerFrom(r.Context()); isPeer || !ok {
				t.Error("a person is no peer and has a key")
			}
			_, _ = w.Write(key)
		})
	})
	key, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	conf, err := identity.AdminClientTLS(ALPNAdmin, key, m.root(), m.cluster)
	if err != nil {
		t.Fatal(err)
	}
	c, err := Dial(t.Context(), b.Addr().String(), conf)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	resp, err := (&http.Client{Transport: c}).Get("http://b/status")
	if err != nil {
		t.Fatal(err)
	}
	if got := readBody(t, resp); !bytes.Equal([]byte(got), key.Public().(ed25519.PublicKey)) {
		t.Errorf("person %x", got)
	}
}

// The client dials protocols that require a certificate, without a suitable one.
func TestClientWithoutValidCertificateIsRefusedInFirstRoundTrip(t *testing.T) {
	m, other := newMesh(t), newMesh(t)
	b, _ := m.node("b", func(c *Config) {
		c.Hops, c.Admin = http.HandlerFunc(accepting), http.NotFoundHandler()
	})
	anonymous := func(alpn string) *tls.Config {
		return &tls.Config{InsecureSkipVerify: true, NextProtos: []string{alpn}, MinVersion: tls.VersionTLS13}
	}
	foreign := other.identity("s").PeerClientTLS(ALPNPeer, "", nil)
	foreign.VerifyConnection = nil
	for name, conf := range map[string]*tls.Config{
		"hops without certificate":      anonymous(ALPNPeer),
		"control without certificate":   anonymous(ALPNControl),
		"admin without certificate":     anonymous(ALPNAdmin),
		"hops as node of other cluster": foreign,
	} {
		t.Run(name, func(t *testing.T) {
			c, err := Dial(t.Context(), b.Addr().String(), conf)
			if err == nil { // otherwise the refusal arrived during the dial
				defer c.Close()
				_, err = c.RoundTrip(request(t, "GET", "http://b/", ""))
			}
			if !errors.Is(err, ErrIdentityRefused) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestDialErrorsNameTheCause(t *testing.T) {
	m := newMesh(t)
	b, _ := m.node("b", nil)
	conf := identity.JoinClientTLS(ALPNJoin, func(*x509.Certificate) error { return nil })
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	for _, tt := range []struct {
		name, addr, want string
		ctx              context.Context
	}{
		{"not offered", b.Addr().String(), "does not offer this protocol", t.Context()},
		{"no port", "127.0.0.1", "missing port", t.Context()},
		{"bad port", "localhost:http3", "not a number", t.Context()},
		{"nobody", "127.0.0.1:9", "UDP port open", short},
	} {
		if c, err := Dial(tt.ctx, tt.addr, conf); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v %v", tt.name, c, err)
		}
	}
	if _, err := Dial(t.Context(), fmt.Sprintf("localhost:%d", b.Addr().Port()), conf); err == nil || !strings.Contains(err.Error(), "does not offer") {
		t.Errorf("by name: %v", err)
	}
}

func TestNonMemberConnectionsAndStreamsAreLimited(t *testing.T) {
	m := newMesh(t)
	b, _ := m.node("b", func(c *Config) {
		c.MaxNonMemberConns = 8 // 2 per source address
		c.Join = http.HandlerFunc(stallUntilDone)
	})
	conf := identity.JoinClientTLS(ALPNJoin, func(*x509.Certificate) error { return nil })
	dial := func() *Client {
		t.Helper()
		c, err := Dial(t.Context(), b.Addr().String(), conf)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	first := dial()
	for range maxNonMemberStreams {
		resp, err := first.RoundTrip(request(t, "GET", "http://b/", ""))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
	}
	_, err := first.RoundTrip(request(t, "GET", "http://b/", ""))
	var se *StreamError
	if !errors.As(err, &se) || se.Code != ResetOverloaded {
		t.Errorf("one stream more: %v", err)
	}
	second := dial()
	resp, err := second.RoundTrip(request(t, "GET", "http://b/", ""))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := dial().RoundTrip(request(t, "GET", "http://b/", "")); !errors.Is(err, ErrBusy) || !strings.Contains(err.Error(), "too many connections") {
		t.Errorf("one connection more: %v", err)
	}
	_ = second.Close()
	poll.Until(t, "place for another", func() bool {
		resp, err := dial().RoundTrip(request(t, "GET", "http://b/", ""))
		if err == nil {
			_ = resp.Body.Close()
		}
		return err == nil
	})
}

func stallUntilDone(w http.ResponseWriter, r *http.Request) {
	w.WriteHeader(200)
	w.(http.Flusher).Flush()
	<-r.Context().Done()
}

// Revoking an admin key aborts its running requests. A node whose name is bound to another key cannot connect.
func TestRevokedOrMismatchedKeyIsRefused(t *testing.T) {
	m := newMesh(t)
	var ended atomic.Bool
	real, _ := m.node("a", nil)
	bound := real.cfg.Identity.Key().Public().(ed25519.PublicKey)
	b, _ := m.node("b", func(c *Config) {
		c.Admin, c.Control = http.HandlerFunc(stallUntilDone), http.HandlerFunc(accepting)
		c.AllowKey = func(id perigee.NodeID, key ed25519.PublicKey) error {
			if (id == "" && ended.Load()) || (id != "" && !key.Equal(bound)) {
				return errors.New("not this key")
			}
			return nil
		}
	})
	other, _ := m.node("a", nil)
	if resp, err := real.Control("b").RoundTrip(request(t, "GET", "http://b/", "")); err != nil {
		t.Errorf("the node that has the name: %v", err)
	} else {
		readBody(t, resp)
	}
	if _, err := other.Control("b").RoundTrip(request(t, "GET", "http://b/", "")); !errors.Is(err, ErrIdentityRefused) {
		t.Errorf("another node with the name: %v", err)
	}

	key, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	conf, err := identity.AdminClientTLS(ALPNAdmin, key, m.root(), m.cluster)
	if err != nil {
		t.Fatal(err)
	}
	c, err := Dial(t.Context(), b.Addr().String(), conf)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	resp, err := c.RoundTrip(request(t, "GET", "http://b/logs", "").WithContext(ctx))
	if err != nil {
		t.Fatal(err)
	}
	b.CloseUnauthorized()
	ended.Store(true)
	b.CloseUnauthorized()
	if _, err := io.ReadAll(resp.Body); !errors.Is(err, ErrIdentityRefused) || !strings.Contains(err.Error(), "not this key") {
		t.Errorf("a request under way of a revoked key: %v", err)
	}
}

func TestAdminClientReconnectsAfterIdleTimeOrLostConnection(t *testing.T) {
	m := newMesh(t)
	b, _ := m.node("b", func(c *Config) { c.Admin, c.UnusedTimeout = http.HandlerFunc(echo), 5*time.Second })
	key, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	conf, err := identity.AdminClientTLS(ALPNAdmin, key, m.root(), m.cluster)
	if err != nil {
		t.Fatal(err)
	}
	c, err := Dial(t.Context(), b.Addr().String(), conf)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for latest, round := c, 0; round < 2; latest, round = c.successor, round+1 {
		<-latest.conn.quicConn.Context().Done()
		resp, err := c.RoundTrip(request(t, "POST", "http://b/", "hello"))
		if err != nil || readBody(t, resp) != "hello" {
			t.Fatalf("request after idle time %d: %v", round+1, err)
		}
	}

	c.successor.closeTransports()
	<-c.successor.conn.quicConn.Context().Done()
	resp, err := c.RoundTrip(request(t, "POST", "http://b/", "hello"))
	if err != nil || readBody(t, resp) != "hello" {
		t.Fatalf("request after a lost connection: %v", err)
	}
}
