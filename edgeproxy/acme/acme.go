// Package acme obtains web certificates from a public CA using ACME (RFC 8555). It registers an account, runs one order
// at a time per name, and tracks pending challenges so that any node in the cluster can respond to them. The caller
// decides when to order and renew certificates, and stores them. The package starts no goroutines.
package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	rfc8555 "github.com/mholt/acmez/v3/acme"
)

// Protocol is the only ALPN protocol that a CA offers in a tls-alpn-01 handshake (RFC 8737).
const Protocol = acmez.ACMETLS1Protocol

// Config identifies the CA. It must not be modified after New. Its JSON form can be passed to another issuing node, and
// must be kept secret.
type Config struct {
	Directory string `json:"directory"`       // URL of the CA's ACME directory; required
	Email     string `json:"email,omitempty"` // optional contact address
	EABKey    string `json:"-"`               // key ID for external account binding, if any
	EABMAC    string `json:"-"`               // MAC key for external account binding, base64url; needed only to register
	Roots     []byte `json:"roots,omitempty"` // PEM roots for the CA's TLS certificate; default: the system roots
	DNS       *DNS   `json:"dns,omitempty"`   // nil = no dns-01, and no wildcards

	Agent  string       `json:"-"` // User-Agent sent to the CA
	Logger *slog.Logger `json:"-"` // nil = slog.Default()
}

// Client orders certificates from one CA. It is safe for concurrent use.
type Client struct {
	cfg     Config
	ca      *rfc8555.Client
	solvers map[string]acmez.Solver // by challenge type

	mu                sync.Mutex // guards pendingChallenges
	pendingChallenges map[string][]Challenge
}

// Config returns the client's configuration.
func (c *Client) Config() Config { return c.cfg }

// Challenge is a pending ACME challenge and its response.
type Challenge struct {
	Type     string `json:"type"` // "http-01" or "tls-alpn-01"
	Host     string `json:"host"`
	Token    string `json:"token"`
	KeyProof string `json:"proof"` // the key authorization
}

// Challenge types that any node can respond to.
const (
	TypeHTTP = rfc8555.ChallengeTypeHTTP01
	TypeTLS  = rfc8555.ChallengeTypeTLSALPN01
)

// httpTimeout is the timeout for one request to the CA.
const httpTimeout = 30 * time.Second

// New returns a client without contacting the CA.
func New(cfg Config) (*Client, error) {
	if cfg.Directory == "" {
		return nil, errors.New("acme: the URL of the CA's directory is missing")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	var roots *x509.CertPool
	if cfg.Roots != nil {
		if roots = x509.NewCertPool(); !roots.AppendCertsFromPEM(cfg.Roots) {
			return nil, errors.New("acme: the CA roots file contains no PEM certificate; convert a DER file with `openssl x509 -inform der -in FILE -out ca.pem`")
		}
	}
	c := &Client{cfg: cfg, pendingChallenges: map[string][]Challenge{}}
	c.ca = &rfc8555.Client{
		Directory: cfg.Directory,
		UserAgent: cfg.Agent,
		HTTPClient: &http.Client{Timeout: httpTimeout, Transport: retryAfterTransport{&http.Transport{
			Proxy:           http.ProxyFromEnvironment,
			TLSClientConfig: &tls.Config{RootCAs: roots},
			IdleConnTimeout: time.Minute,
		}}},
	}
	c.solvers = map[string]acmez.Solver{TypeHTTP: challengeSolver{c}, TypeTLS: challengeSolver{c}}
	if cfg.DNS != nil {
		c.solvers[rfc8555.ChallengeTypeDNS01] = cfg.DNS.solver()
	}
	return c, nil
}

// pingTimeout is shorter than httpTimeout, so that another node can take over soon.
const pingTimeout = 10 * time.Second

// Ping returns an error if the CA's directory gives no HTTP response at all.
func (c *Client) Ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, c.cfg.Directory, nil)
	if err != nil {
		return err
	}
	r.Header.Set("User-Agent", c.cfg.Agent)
	resp, err := c.ca.HTTPClient.Do(r)
	if err != nil {
		return err
	}
	_ = resp.Body.Close() // only the response matters, not its content
	return nil
}

// Account holds the credentials of an ACME account. It must be kept secret.
type Account struct {
	URL  string `json:"url"`
	Key  []byte `json:"key"`            // the account's private key, in PKCS #8 format
	Next []byte `json:"next,omitempty"` // PKCS #8; the new key of a rollover, which the CA may already have
	CA   Config `json:"ca"`             // the CA that the account belongs to
}

// Register makes a new account with the CA.
func (c *Client) Register(ctx context.Context) (*Account, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	a := rfc8555.Account{TermsOfServiceAgreed: true, PrivateKey: key}
	if c.cfg.Email != "" {
		a.Contact = []string{"mailto:" + c.cfg.Email}
	}
	if c.cfg.EABKey != "" {
		if err := a.SetExternalAccountBinding(ctx, c.ca, rfc8555.EAB{KeyID: c.cfg.EABKey, MACKey: c.cfg.EABMAC}); err != nil {
			return nil, fmt.Errorf("create an ACME account at %s with external account binding key %s: %w", c.cfg.Directory, c.cfg.EABKey, err)
		}
	}
	ctx, retryAfter := withRetryAfterRecorder(ctx)
	if a, err = c.ca.NewAccount(ctx, a); err != nil {
		return nil, retryAfter.wrap(fmt.Errorf("create an account at %s: %w", c.cfg.Directory, err))
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return &Account{URL: a.Location, Key: der, CA: c.cfg}, err
}

// WithNext returns a copy of the account with a new key in Next. Store it before calling ChangeKey.
func (a *Account) WithNext() (*Account, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	next := *a
	next.Next, err = x509.MarshalPKCS8PrivateKey(key)
	return &next, err
}

// ErrAccountLost means that the CA does not recognize the account or its key, or has deactivated it.
var ErrAccountLost = errors.New("the ACME account is no longer valid")

// ChangeKey rolls the account over to its next key (RFC 8555, section 7.3.5). It is idempotent. Errors other than
// ErrAccountLost may be temporary.
func (c *Client) ChangeKey(ctx context.Context, a *Account) (*Account, error) {
	account, err := a.toLibraryAccount(a.Key)
	if err != nil {
		return nil, err
	}
	next, err := a.toLibraryAccount(a.Next)
	if err != nil {
		return nil, err
	}
	changed := &Account{URL: a.URL, Key: a.Next, CA: a.CA}
	_, err = c.ca.AccountKeyRollover(ctx, account, next.PrivateKey)
	if err == nil {
		return changed, nil
	}
	known, lookup := c.ca.GetAccount(ctx, rfc8555.Account{PrivateKey: next.PrivateKey})
	if lookup == nil && known.Location == a.URL {
		return changed, nil // an earlier rollover succeeded but was not recorded
	}
	err = fmt.Errorf("change the key of account %s: %w", a.URL, err)
	var unknown rfc8555.Problem
	if Refused(err) && errors.As(lookup, &unknown) && unknown.Type == rfc8555.ProblemTypeAccountDoesNotExist {
		return nil, fmt.Errorf("%w: %w", ErrAccountLost, err)
	}
	return nil, err
}

// Refused reports whether the CA rejected an operation as unsupported, malformed or unauthorized.
func Refused(err error) bool {
	var p rfc8555.Problem
	return errors.As(err, &p) && (p.Status == http.StatusNotImplemented ||
		slices.Contains([]string{rfc8555.ProblemTypeAccountDoesNotExist, rfc8555.ProblemTypeUnauthorized, rfc8555.ProblemTypeMalformed}, p.Type))
}

// toLibraryAccount returns the account in the ACME library's form, using the given key.
func (a *Account) toLibraryAccount(der []byte) (rfc8555.Account, error) {
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return rfc8555.Account{}, fmt.Errorf("parse the key of ACME account %s: %w", a.URL, err)
	}
	signer, ok := key.(*ecdsa.PrivateKey)
	if !ok {
		return rfc8555.Account{}, fmt.Errorf("the key of ACME account %s has type %T, expected an ECDSA key", a.URL, key)
	}
	return rfc8555.Account{Status: rfc8555.StatusValid, Location: a.URL, PrivateKey: signer}, nil
}

// Certificate is a chain and its key, as PEM. It is a secret.
type Certificate struct {
	Chain []byte `json:"chain"`
	Key   []byte `json:"key"`
	From  string `json:"from,omitempty"` // directory URL of the issuing CA; empty if not obtained through ACME
}

// Parse checks that the key matches the certificate chain and that the certificate covers name, which may be a
// wildcard.
func (c *Certificate) Parse(name string) (*tls.Certificate, error) {
	cert, err := tls.X509KeyPair(c.Chain, c.Key)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(cert.Leaf.DNSNames, name) {
		if err := cert.Leaf.VerifyHostname(name); err != nil {
			return nil, err
		}
	}
	return &cert, nil
}

// OrderWithChallenge obtains a certificate for a name, with one challenge type: "http-01", "tls-alpn-01" or "dns-01".
// It causes at most one failed validation, so that the caller can stay within the CA's limit on those. replaces is the
// previous certificate, and must be nil unless the same CA issued it. Errors include ErrAccountLost, ErrNotDelivered
// and *RetryAfterError.
func (c *Client) OrderWithChallenge(ctx context.Context, a *Account, name string, replaces *x509.Certificate, challengeType string) (*Certificate, error) {
	solver, ok := c.solvers[challengeType]
	if !ok {
		return nil, fmt.Errorf("order a certificate for %s: the challenge type %q is not configured", name, challengeType)
	}
	return c.order(ctx, a, name, replaces, challengeType, solver)
}

// order generates a key and obtains a certificate for it. replaces is the certificate being renewed, or nil.
func (c *Client) order(ctx context.Context, a *Account, name string, replaces *x509.Certificate, challengeType string, solver acmez.Solver) (*Certificate, error) {
	account, err := a.toLibraryAccount(a.Key)
	if err != nil {
		return nil, err
	}

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	csr, err := acmez.NewCSR(key, []string{name})
	if err != nil {
		return nil, err
	}
	params, err := acmez.OrderParametersFromCSR(account, csr)
	if err != nil {
		return nil, err
	}
	params.Replaces = replaces

	client := &acmez.Client{Client: c.ca, ChallengeSolvers: map[string]acmez.Solver{challengeType: solver}}
	ctx, retryAfter := withRetryAfterRecorder(ctx)
	chains, err := obtain(ctx, client, params)

	// If the CA has answered with Retry-After, a second order would come too early.
	if replaces != nil && isOrderError(err) && retryAfter.retryAt.IsZero() {
		// A CA rejects every order that replaces a certificate that it has no record of, or that it issued to another
		// account (RFC 9773, section 5).
		params.Replaces = nil
		chains, err = obtain(ctx, client, params)
	}
	if err != nil {
		err = fmt.Errorf("order a certificate for %s at %s: %w", name, c.cfg.Directory, err)
		if isOrderError(err) && c.isAccountLost(ctx, account) {
			return nil, fmt.Errorf("%w: %w", ErrAccountLost, err)
		}
		return nil, retryAfter.wrap(err)
	}

	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	got := &Certificate{
		Chain: chains[0].ChainPEM,
		Key:   pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}),
		From:  c.cfg.Directory,
	}

	// Parsing catches a certificate that the CA has issued for another name or key.
	_, err = got.Parse(name)
	return got, err
}

// isOrderError reports whether the CA rejected the order itself, as opposed to failing a challenge.
func isOrderError(err error) bool {
	var p rfc8555.Problem
	return errors.As(err, &p) && p.Resource == nil
}

// isAccountLost checks with the CA whether the account is no longer usable.
func (c *Client) isAccountLost(ctx context.Context, a rfc8555.Account) bool {
	known, err := c.ca.GetAccount(ctx, rfc8555.Account{PrivateKey: a.PrivateKey})
	if err == nil {
		return known.Status != rfc8555.StatusValid || known.Location != a.Location
	}
	var p rfc8555.Problem
	return errors.As(err, &p) && (p.Type == rfc8555.ProblemTypeAccountDoesNotExist || p.Type == rfc8555.ProblemTypeUnauthorized)
}

// RenewAt asks the CA when to renew a certificate and when to check again (RFC 9773). The default is to renew after two
// thirds of its lifetime.
func (c *Client) RenewAt(ctx context.Context, leaf *x509.Certificate) (at, again time.Time) {
	info, err := c.ca.GetRenewalInfo(ctx, leaf)
	if err != nil || info.SelectedTime.IsZero() {
		return LastThird(leaf), time.Now().Add(renewalPollInterval)
	}
	again = time.Now().Add(renewalPollInterval)
	if info.RetryAfter != nil {
		again = clampRetryTime(*info.RetryAfter, time.Now())
	}
	return info.SelectedTime, again
}

const renewalPollInterval = 6 * time.Hour // used if the CA sends no Retry-After

// LastThird returns the time at which two thirds of a certificate's lifetime have passed.
func LastThird(leaf *x509.Certificate) time.Time {
	return leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 3)
}

// Challenges returns the pending challenges for a host.
func (c *Client) Challenges(host string) []Challenge {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.pendingChallenges[host])
}

// challengeSolver implements acmez.Solver by recording challenges in the Client.
type challengeSolver struct{ c *Client }

// Present records a challenge before the CA is asked to validate it.
func (s challengeSolver) Present(_ context.Context, ch rfc8555.Challenge) error {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	host := ch.Identifier.Value
	s.c.pendingChallenges[host] = append(s.c.pendingChallenges[host], Challenge{ch.Type, host, ch.Token, ch.KeyAuthorization})
	return nil
}

// CleanUp removes a finished challenge.
func (s challengeSolver) CleanUp(_ context.Context, ch rfc8555.Challenge) error {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	host := ch.Identifier.Value
	s.c.pendingChallenges[host] = slices.DeleteFunc(s.c.pendingChallenges[host], func(o Challenge) bool { return o.Type == ch.Type && o.Token == ch.Token })
	if len(s.c.pendingChallenges[host]) == 0 {
		delete(s.c.pendingChallenges, host)
	}
	return nil
}

// HandshakeCert is the certificate that answers a tls-alpn-01 challenge.
func (ch Challenge) HandshakeCert() (*tls.Certificate, error) {
	return acmez.TLSALPN01ChallengeCert(rfc8555.Challenge{
		Type:             ch.Type,
		Token:            ch.Token,
		KeyAuthorization: ch.KeyProof,
		Identifier:       rfc8555.Identifier{Type: "dns", Value: ch.Host},
	})
}

// Pack serializes an account or certificate for encryption.
func Pack(v any) ([]byte, error) { return json.Marshal(v) }

// Unpack decodes the output of Pack.
func Unpack(b []byte, v any) error { return json.Unmarshal(b, v) }
