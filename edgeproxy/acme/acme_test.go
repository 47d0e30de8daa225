package acme_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
)

// newClient returns a client with an account at the CA.
func newClient(t *testing.T, ca *acmetest.CA, edits ...func(*acme.Config)) (*acme.Client, *acme.Account) {
	t.Helper()
	cfg := acme.Config{Directory: ca.Directory(), Email: "ops@shop.example", Logger: slog.New(slog.DiscardHandler)}
	for _, edit := range edits {
		edit(&cfg)
	}
	c, err := acme.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	a, err := c.Register(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return c, a
}

// A challenge is served only while the order is in progress. If one challenge type fails, the other can be used.
func TestOrderSucceedsWithOtherChallengeTypeAfterFirstFails(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	var c *acme.Client
	var asked []string
	ca.Ask = func(name, kind, token string) error {
		asked = append(asked, kind)
		i := slices.IndexFunc(c.Challenges(name), func(ch acme.Challenge) bool { return ch.Type == kind && ch.Token == token })
		if i < 0 || !strings.HasPrefix(c.Challenges(name)[i].KeyProof, token+".") {
			return fmt.Errorf("%s is not answered: %v", token, c.Challenges(name))
		}
		if len(asked) == 1 {
			return errors.New("this way is closed")
		}
		return nil
	}
	c, a := newClient(t, ca)
	if _, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeTLS); err == nil {
		t.Fatal("the order succeeded although its challenge failed")
	}
	cert, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeHTTP)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cert.Parse("a.shop.example"); err != nil {
		t.Error(err)
	}
	if len(asked) != 2 || asked[0] == asked[1] {
		t.Errorf("the CA asked by %v, want two ways", asked)
	}
	if left := c.Challenges("a.shop.example"); left != nil {
		t.Errorf("open after the order: %v", left)
	}
}

// An account that the CA has forgotten or deactivated must be distinguished from a failed challenge.
func TestOrderErrorTellsLostCAAccountFromFailedChallenge(t *testing.T) {
	t.Parallel()
	for what, lose := range map[string]func(*acmetest.CA){"forgotten": (*acmetest.CA).Forget, "deactivated": (*acmetest.CA).Deactivate} {
		ca := acmetest.NewCA(t)
		ca.Types, ca.Ask = []string{"http-01"}, func(string, string, string) error { return errors.New("nobody answers") }
		c, a := newClient(t, ca)
		if _, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeHTTP); err == nil || errors.Is(err, acme.ErrAccountLost) {
			t.Errorf("a name that is not proven: %v", err)
		}
		lose(ca)
		if _, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeHTTP); !errors.Is(err, acme.ErrAccountLost) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestRenewalSucceedsWhenCARejectsReferenceToOldCertificate(t *testing.T) {
	t.Parallel()
	const name = "a.shop.example"
	ca := acmetest.NewCA(t)
	rejection, retryAfter, rateLimited := errors.New("the certificate belongs to another account"), "", 0
	ca.Replace = func() error { return rejection }
	ca.Limit = func(string) string {
		if retryAfter != "" {
			rateLimited++
		}
		return retryAfter
	}
	c, a := newClient(t, ca)
	cert, err := c.OrderWithChallenge(t.Context(), a, name, nil, acme.TypeHTTP)
	if err != nil {
		t.Fatal(err)
	}
	old, err := cert.Parse(name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.OrderWithChallenge(t.Context(), a, name, old.Leaf, acme.TypeHTTP); err != nil || ca.Orders(name) != 2 {
		t.Errorf("renewal: %v after %d orders, want success after 2", err, ca.Orders(name))
	}

	rejection, retryAfter = nil, "7200"
	var later *acme.RetryAfterError
	if _, err := c.OrderWithChallenge(t.Context(), a, name, old.Leaf, acme.TypeHTTP); !errors.As(err, &later) || rateLimited != 1 {
		t.Errorf("renewal under a rate limit: %v after %d attempts, want a retry time after 1", err, rateLimited)
	}
}

// The CA's Retry-After is honoured within limits: neither an immediate retry nor a delay of a year.
func TestRetryAfterFromCAIsClampedToMinimumAndMaximum(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	var says string
	ca.Limit = func(string) string { return says }
	ca.Renewal = func() (from, to time.Time, retryAfter string) {
		return time.Now().Add(time.Hour), time.Now().Add(2 * time.Hour), says
	}
	c, a := newClient(t, ca)
	says = ""
	cert, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeHTTP)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := cert.Parse("a.shop.example")
	if err != nil {
		t.Fatal(err)
	}
	for said, want := range map[string]time.Duration{
		"0": time.Minute, "7200": 2 * time.Hour, "99999999": 24 * time.Hour,
		time.Now().Add(3 * time.Hour).UTC().Format(http.TimeFormat): 3 * time.Hour,
	} {
		says = said
		var later *acme.RetryAfterError
		if _, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeHTTP); !errors.As(err, &later) || time.Until(later.At).Round(time.Minute) != want {
			t.Errorf("Retry-After %s: %v, want %v", said, err, want)
		}
		if _, again := c.RenewAt(t.Context(), parsed.Leaf); time.Until(again).Round(time.Minute) != want {
			t.Errorf("Retry-After %s of renewal information: %v, want %v", said, time.Until(again), want)
		}
	}
}

func TestOrderRejectsCertificateForOtherKey(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	other, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	ca.Key = func(any) any { return &other.PublicKey }
	c, a := newClient(t, ca)
	if _, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeHTTP); err == nil || !strings.Contains(err.Error(), "private key does not match") {
		t.Errorf("a certificate for another key: %v", err)
	}
}

// Repeating a key change succeeds, the old key stops working, and a client with neither key cannot change it.
func TestChangeKeyIsIdempotentAndRetiresOldKey(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	c, a := newClient(t, ca)
	next, err := a.WithNext()
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second call simulates a lost response to the first
		changed, err := c.ChangeKey(t.Context(), next)
		if err != nil {
			t.Fatal(err)
		}
		if changed.URL != a.URL || !bytes.Equal(changed.Key, next.Next) || changed.Next != nil || changed.CA.Directory != ca.Directory() {
			t.Errorf("changed to %+v", changed)
		}
		if _, err := c.OrderWithChallenge(t.Context(), changed, "a.shop.example", nil, acme.TypeHTTP); err != nil {
			t.Error(err)
		}
	}
	if _, err := c.OrderWithChallenge(t.Context(), a, "a.shop.example", nil, acme.TypeHTTP); !acme.Refused(err) {
		t.Errorf("an order with the key before: %v", err)
	}
	other, err := a.WithNext()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.ChangeKey(t.Context(), other); !errors.Is(err, acme.ErrAccountLost) {
		t.Errorf("to a third key with the first: %v", err)
	}
	if n := ca.Accounts(); n != 1 {
		t.Errorf("%d accounts, want 1", n)
	}
}

// The challenge record is added with a signed DNS update (RFC 2136, RFC 8945) and removed afterwards. With the wrong
// key, the order fails.
func TestWildcardOrderUsesSignedDNSUpdate(t *testing.T) {
	t.Parallel()
	zone := acmetest.NewZone(t, "shop.example", "127.0.0.1:0", net.IPv4(127, 0, 0, 1))
	ca := acmetest.NewCA(t)
	ca.Types = []string{"dns-01"}
	ca.Ask = func(name, _, _ string) error {
		r, _, err := new(dns.Client).Exchange(new(dns.Msg).SetQuestion("_acme-challenge."+name+".", dns.TypeTXT), zone.Addr)
		if err == nil && len(r.Answer) == 0 {
			err = errors.New("no such record")
		}
		return err
	}
	key := strings.Split(zone.Key, ":")
	with := func(secret string) func(*acme.Config) {
		return func(cfg *acme.Config) {
			cfg.DNS = &acme.DNS{Server: zone.Addr, KeyName: key[0], Algorithm: key[1], Key: secret, Resolvers: []string{zone.Addr}}
		}
	}
	c, a := newClient(t, ca, with(key[2]))
	cert, err := c.OrderWithChallenge(t.Context(), a, "*.shop.example", nil, "dns-01")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cert.Parse("a.shop.example"); err != nil {
		t.Error(err)
	}
	if taken, refused, left := zone.Updates(); taken != 2 || refused != 0 || left != 0 {
		t.Errorf("%d updates taken, %d refused, %d records left, want 2, 0, 0", taken, refused, left)
	}

	// Outside the zone, dns-01 fails without spending a validation, and another type works.
	ca.Types = []string{"dns-01", "http-01"}
	var by []string
	ca.Ask = func(_, kind, _ string) error {
		by = append(by, kind)
		return nil
	}
	if _, err := c.OrderWithChallenge(t.Context(), a, "b.shop.example", nil, "dns-01"); err != nil {
		t.Error(err)
	}
	if _, err := c.OrderWithChallenge(t.Context(), a, "b.elsewhere.example", nil, "dns-01"); err == nil {
		t.Error("dns-01 succeeded outside the zone")
	}
	if _, err := c.OrderWithChallenge(t.Context(), a, "b.elsewhere.example", nil, acme.TypeHTTP); err != nil {
		t.Error(err)
	}
	if fmt.Sprint(by) != "[dns-01 http-01]" {
		t.Errorf("proven by %v, want by DNS in the zone and by HTTP outside", by)
	}
	before, _, _ := zone.Updates()

	ca.Types = []string{"dns-01"}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, a = newClient(t, ca, with("b3RoZXIgc2VjcmV0"))
	if _, err := c.OrderWithChallenge(ctx, a, "*.shop.example", nil, "dns-01"); err == nil || !strings.Contains(err.Error(), "adding temporary record") {
		t.Errorf("with another key: %v", err)
	}
	if taken, refused, left := zone.Updates(); taken != before || refused == 0 || left != 0 {
		t.Errorf("%d updates taken, %d refused, %d records left, want %d, some, 0", taken, refused, left, before)
	}
}
