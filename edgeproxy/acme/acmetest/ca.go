// Package acmetest provides a minimal ACME CA (RFC 8555) and a DNS zone that accepts signed updates (RFC 2136, RFC
// 8945). Both run in the test process on loopback. The CA verifies every signature but does not check nonces or enforce
// its own rate limits. Tests against Pebble cover those (make test-acme).
package acmetest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"testing"
	"time"
)

// CA is a test ACME server. Set its fields before the first request.
type CA struct {
	Types []string                              // challenges that it offers; default http-01 and tls-alpn-01
	Ask   func(name, kind, token string) error  // validates a challenge; nil accepts all
	Edit  func(*x509.Certificate)               // optionally modifies a certificate before signing
	Key   func(asked any) (certified any)       // optionally replaces the certified key
	Limit func(name string) (retryAfter string) // optionally rejects an order by returning a Retry-After value

	// Replace is called for each order that names a certificate to replace. An error rejects the order.
	Replace func() error

	// Renewal returns the renewal window (RFC 9773) and a Retry-After value. If it is nil, the CA offers no renewal
	// information.
	Renewal func() (from, to time.Time, retryAfter string)

	t      testing.TB
	server *httptest.Server
	cert   *x509.Certificate
	key    *ecdsa.PrivateKey

	mu              sync.Mutex                  // guards the rest
	accounts        map[string]*ecdsa.PublicKey // account keys by account URL
	accountsCreated int
	deactivated     map[string]bool // accounts that are deactivated, by URL
	orders          []*order
}

type order struct {
	account, name, status string
	replacesCertificate   bool
	chain                 []byte
	errorDetail           string
}

// NewCA starts a CA that is shut down when the test ends.
func NewCA(t testing.TB) *CA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	root := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "test CA"},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(24 * time.Hour),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, root, root, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	ca := &CA{
		Types:       []string{"http-01", "tls-alpn-01"},
		t:           t,
		key:         key,
		accounts:    map[string]*ecdsa.PublicKey{},
		deactivated: map[string]bool{},
	}
	if ca.cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	ca.server = httptest.NewServer(ca)
	t.Cleanup(ca.server.Close)
	return ca
}

// Directory returns the ACME directory URL.
func (ca *CA) Directory() string { return ca.server.URL + "/dir" }

// Orders returns how many orders there were for a name.
func (ca *CA) Orders(name string) (n int) {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	for _, o := range ca.orders {
		if o.name == name {
			n++
		}
	}
	return n
}

// Replaced returns how many orders for a name specified a certificate to replace.
func (ca *CA) Replaced(name string) (n int) {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	for _, o := range ca.orders {
		if o.name == name && o.replacesCertificate {
			n++
		}
	}
	return n
}

// ServeHTTP implements http.Handler.
func (ca *CA) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Replay-Nonce", rand.Text())
	urlOf := func(p string) string { return ca.server.URL + p }

	switch r.URL.Path {
	case "/dir":
		dir := map[string]string{"newNonce": urlOf("/nonce"), "newAccount": urlOf("/account"), "newOrder": urlOf("/order"), "keyChange": urlOf("/key")}
		if ca.Renewal != nil {
			dir["renewalInfo"] = urlOf("/renewal")
		}
		writeJSON(w, http.StatusOK, dir)
		return
	case "/nonce":
		return
	}
	if strings.HasPrefix(r.URL.Path, "/renewal/") {
		from, to, retryAfter := ca.Renewal()
		w.Header().Set("Retry-After", retryAfter)
		writeJSON(w, http.StatusOK, map[string]any{"suggestedWindow": map[string]time.Time{"start": from, "end": to}})
		return
	}

	// All other resources require a signed request.
	var m jwsMessage
	var from string
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<20)).Decode(&m)
	if err == nil {
		from, err = ca.authenticate(&m, urlOf(""))
	}
	if err != nil {
		kind := "unauthorized"
		if errors.Is(err, errNoAccount) {
			kind = "accountDoesNotExist"
		}
		writeProblem(w, http.StatusForbidden, kind, err)
		return
	}

	resource, rest := path.Split(r.URL.Path)
	switch {
	case r.URL.Path == "/account":
		w.Header().Set("Location", from)
		writeJSON(w, http.StatusCreated, map[string]string{"status": "valid"})
	case r.URL.Path == "/key":
		if err = ca.changeKey(from, m.payload); err == nil {
			writeJSON(w, http.StatusOK, map[string]string{"status": "valid"})
		}
	case r.URL.Path == "/order":
		err = ca.newOrder(w, from, m.payload)
	default:
		err = ca.serveOrderResource(w, strings.Trim(resource, "/"), rest, from, m.payload)
	}
	if err != nil {
		writeProblem(w, http.StatusForbidden, "unauthorized", err)
	}
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	writeJSONWithType(w, status, "application/json", v)
}

func writeJSONWithType(w http.ResponseWriter, status int, kind string, v any) {
	w.Header().Set("Content-Type", kind)
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client may have disconnected
}

func writeProblem(w http.ResponseWriter, status int, kind string, err error) {
	writeJSONWithType(w, status, "application/problem+json", map[string]any{"type": "urn:ietf:params:acme:error:" + kind, "status": status, "detail": err.Error()})
}

// jwsMessage is a JSON web signature (RFC 7515).
type jwsMessage struct {
	Protected, Payload, Signature string
	payload                       []byte
}

type jwsHeader struct {
	KID string
	JWK *struct{ X, Y string }
}

// authenticate verifies a message's signature and returns the account URL. An unknown key creates an account unless
// onlyReturnExisting is set.
func (ca *CA) authenticate(m *jwsMessage, base string) (url string, err error) {
	head, err := m.decode()
	if err != nil {
		return "", err
	}
	ca.mu.Lock()
	defer func() {
		if err == nil && ca.deactivated[url] {
			err = errors.New("the account is deactivated")
		}
		ca.mu.Unlock()
	}()
	if head.JWK == nil {
		key := ca.accounts[head.KID]
		if key == nil {
			return "", fmt.Errorf("%w: %s", errNoAccount, head.KID)
		}
		return head.KID, m.verify(key)
	}
	key, err := head.publicKey()
	if err != nil {
		return "", err
	}
	for url, has := range ca.accounts {
		if has.Equal(key) {
			return url, m.verify(key)
		}
	}
	var in struct{ OnlyReturnExisting bool }
	if err := json.Unmarshal(m.payload, &in); err != nil || in.OnlyReturnExisting {
		return "", fmt.Errorf("look up account by key: %w (%v)", errNoAccount, err)
	}
	url = fmt.Sprintf("%s/account/%d", base, ca.accountsCreated)
	ca.accounts[url] = key
	ca.accountsCreated++
	return url, m.verify(key)
}

var errNoAccount = errors.New("there is no such account")

// changeKey replaces an account's key with the one that signed the inner JWS (RFC 8555, section 7.3.5).
func (ca *CA) changeKey(account string, payload []byte) error {
	var m jwsMessage
	if err := json.Unmarshal(payload, &m); err != nil {
		return err
	}
	head, err := m.decode()
	if err != nil || head.JWK == nil {
		return fmt.Errorf("the inner JWS has no key (%v)", err)
	}
	key, err := head.publicKey()
	if err == nil {
		err = m.verify(key)
	}
	if err != nil {
		return err
	}
	var in struct {
		Account string
		OldKey  struct{ X, Y string }
	}
	if err := json.Unmarshal(m.payload, &in); err != nil {
		return err
	}
	old, err := jwsHeader{JWK: &in.OldKey}.publicKey()
	if err != nil {
		return err
	}
	ca.mu.Lock()
	defer ca.mu.Unlock()
	if in.Account != account || !ca.accounts[account].Equal(old) {
		return fmt.Errorf("account %s does not have the key that is to be replaced", in.Account)
	}
	ca.accounts[account] = key
	return nil
}

// Accounts returns the number of accounts created.
func (ca *CA) Accounts() int {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	return ca.accountsCreated
}

// Forget deletes all accounts.
func (ca *CA) Forget() {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	clear(ca.accounts)
}

// Deactivate deactivates all accounts, so that their keys are recognized but rejected.
func (ca *CA) Deactivate() {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	for url := range ca.accounts {
		ca.deactivated[url] = true
	}
}

func (m *jwsMessage) decode() (head jwsHeader, err error) {
	b, err := base64.RawURLEncoding.DecodeString(m.Protected)
	if err == nil {
		err = json.Unmarshal(b, &head)
	}
	if err == nil {
		m.payload, err = base64.RawURLEncoding.DecodeString(m.Payload)
	}
	return head, err
}

func (h jwsHeader) publicKey() (*ecdsa.PublicKey, error) {
	x, err1 := base64.RawURLEncoding.DecodeString(h.JWK.X)
	y, err2 := base64.RawURLEncoding.DecodeString(h.JWK.Y)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	return ecdsa.ParseUncompressedPublicKey(elliptic.P256(), append(append([]byte{4}, x...), y...))
}

func (m *jwsMessage) verify(key *ecdsa.PublicKey) error {
	sig, err := base64.RawURLEncoding.DecodeString(m.Signature)
	if err != nil || len(sig) != 64 {
		return errors.New("the JWS has no valid ES256 signature")
	}
	sum := sha256.Sum256([]byte(m.Protected + "." + m.Payload))
	if !ecdsa.Verify(key, sum[:], new(big.Int).SetBytes(sig[:32]), new(big.Int).SetBytes(sig[32:])) {
		return errors.New("the signature does not match the account's key")
	}
	return nil
}

func (ca *CA) newOrder(w http.ResponseWriter, account string, payload []byte) error {
	var in struct {
		Identifiers []struct{ Value string }
		Replaces    string // ID of the certificate that this order renews (RFC 9773, section 5)
	}
	if err := json.Unmarshal(payload, &in); err != nil || len(in.Identifiers) != 1 {
		return errors.New("an order must have exactly one identifier")
	}
	if in.Replaces != "" && ca.Replace != nil {
		if err := ca.Replace(); err != nil {
			return err
		}
	}
	issuer, _, _ := strings.Cut(in.Replaces, ".")
	if in.Replaces != "" && issuer != base64.RawURLEncoding.EncodeToString(ca.cert.SubjectKeyId) {
		return fmt.Errorf("replaced certificate %s was issued by another CA", in.Replaces)
	}
	if ca.Limit != nil {
		if after := ca.Limit(in.Identifiers[0].Value); after != "" {
			w.Header().Set("Retry-After", after)
			writeProblem(w, http.StatusTooManyRequests, "rateLimited", errors.New("too many orders"))
			return nil
		}
	}
	ca.mu.Lock()
	defer ca.mu.Unlock()
	o := &order{account: account, name: in.Identifiers[0].Value, status: "pending", replacesCertificate: in.Replaces != ""}
	ca.orders = append(ca.orders, o)
	n := len(ca.orders) - 1
	w.Header().Set("Location", fmt.Sprintf("%s/order/%d", ca.server.URL, n))
	writeJSON(w, http.StatusCreated, ca.orderObject(n))
	return nil
}

// orderObject returns the ACME representation of an order. The caller must hold ca.mu.
func (ca *CA) orderObject(n int) map[string]any {
	at := func(what string) string { return fmt.Sprintf("%s/%s/%d", ca.server.URL, what, n) }
	o := ca.orders[n]
	return map[string]any{
		"status": o.status, "identifiers": []any{map[string]string{"type": "dns", "value": o.name}},
		"authorizations": []string{at("authz")}, "finalize": at("finalize"), "certificate": at("chain"),
	}
}

// serveOrderResource serves an order's authorization, challenge, finalize and certificate URLs.
func (ca *CA) serveOrderResource(w http.ResponseWriter, what, number, account string, payload []byte) error {
	var n int
	_, err := fmt.Sscan(number, &n)
	ca.mu.Lock()
	defer ca.mu.Unlock()
	if err != nil || n >= len(ca.orders) || ca.orders[n].account != account {
		return fmt.Errorf("%s %s not found for this account", what, number)
	}
	o := ca.orders[n]
	kind, isChallenge := strings.CutPrefix(what, "challenge/")
	switch {
	case what == "authz":
		writeJSON(w, http.StatusOK, ca.authorizationObject(n))
	case isChallenge:
		ca.validateChallenge(o, kind, fmt.Sprintf("token-%d", n))
		writeJSON(w, http.StatusOK, map[string]any{"type": kind, "status": "processing"})
	case what == "finalize":
		if err := ca.issueCertificate(o, payload); err != nil {
			return err
		}
		writeJSON(w, http.StatusOK, ca.orderObject(n))
	case what == "chain":
		w.Header().Set("Content-Type", "application/pem-certificate-chain")
		_, _ = w.Write(o.chain)
	default:
		writeJSON(w, http.StatusOK, ca.orderObject(n))
	}
	return nil
}

func (ca *CA) authorizationObject(n int) map[string]any {
	o := ca.orders[n]
	status := map[string]string{"pending": "pending", "ready": "valid", "valid": "valid", "invalid": "invalid"}[o.status]
	list := []any{}
	for _, kind := range ca.Types {
		c := map[string]any{"type": kind, "url": fmt.Sprintf("%s/challenge/%s/%d", ca.server.URL, kind, n), "status": status, "token": fmt.Sprintf("token-%d", n)}
		if o.errorDetail != "" {
			c["error"] = map[string]any{"type": "urn:ietf:params:acme:error:unauthorized", "detail": o.errorDetail, "status": http.StatusForbidden}
		}
		list = append(list, c)
	}
	return map[string]any{"status": status, "identifier": map[string]string{"type": "dns", "value": strings.TrimPrefix(o.name, "*.")}, "challenges": list, "wildcard": strings.HasPrefix(o.name, "*.")}
}

// validateChallenge checks a challenge in the background, as real CAs do. The caller must hold ca.mu; the check
// runs without it.
func (ca *CA) validateChallenge(o *order, kind, token string) {
	if o.status != "pending" {
		return
	}
	go func() {
		var err error
		if ca.Ask != nil {
			err = ca.Ask(strings.TrimPrefix(o.name, "*."), kind, token)
		}
		ca.mu.Lock()
		defer ca.mu.Unlock()
		o.status = "ready"
		if err != nil {
			o.status, o.errorDetail = "invalid", err.Error()
		}
	}()
}

// issueCertificate finalizes a ready order: it signs the CSR in payload and stores the chain in o.
func (ca *CA) issueCertificate(o *order, payload []byte) error {
	var in struct{ CSR string }
	if err := json.Unmarshal(payload, &in); err != nil {
		return err
	}
	der, err := base64.RawURLEncoding.DecodeString(in.CSR)
	if err != nil {
		return err
	}
	csr, err := x509.ParseCertificateRequest(der)
	switch {
	case err != nil:
		return err
	case o.status != "ready":
		return fmt.Errorf("cannot finalize an order with status %s", o.status)
	case len(csr.DNSNames) != 1 || csr.DNSNames[0] != o.name:
		return fmt.Errorf("CSR names %v do not match the order for %s", csr.DNSNames, o.name)
	}

	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 64))
	if err != nil {
		return err
	}
	leaf := &x509.Certificate{
		SerialNumber: serial,
		DNSNames:     csr.DNSNames,
		NotBefore:    time.Now().Add(-time.Minute),
		NotAfter:     time.Now().Add(24 * time.Hour),
	}
	if ca.Edit != nil {
		ca.Edit(leaf)
	}
	key := csr.PublicKey
	if ca.Key != nil {
		key = ca.Key(key)
	}

	if der, err = x509.CreateCertificate(rand.Reader, leaf, ca.cert, key, ca.key); err != nil {
		return err
	}
	o.chain = append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.cert.Raw})...)
	o.status = "valid"
	return nil
}
