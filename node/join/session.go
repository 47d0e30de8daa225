package join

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
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

const (
	connectTimeout   = 8 * time.Second // timeout for each address
	maxJoinBodyBytes = 256 << 10       // maximum size of a request or response in bytes
)

// joinSession is a join protocol connection to a cluster that is identified by a token or by its root certificate.
type joinSession struct {
	token    identity.Token
	dial     dialFunc
	addr     string // address of the node that is connected
	client   *peerlink.Client
	epoch    record.Epoch // the cluster's current epoch
	genesis  *record.Genesis
	rootCert *x509.Certificate

	acceptsRelay bool // send acceptsRelayHeader
}

type dialFunc func(ctx context.Context, addr string, conf *tls.Config) (*peerlink.Client, error)

// serverError is an error response from the server, as opposed to a transport error.
type serverError struct{ joinError }

func (e *serverError) Error() string { return e.joinError.Error }

// shouldRetry reports whether the request should be retried because the server is restarting.
func shouldRetry(err error) bool {
	serverErr, ok := errors.AsType[*serverError](err)
	return ok && serverErr.Retryable
}

// openJoinSession tries the token's addresses in turn until one is a node of the token's cluster.
func openJoinSession(ctx context.Context, token identity.Token, dial dialFunc) (*joinSession, error) {
	var errs []error
	for _, addr := range token.Addrs {
		s := &joinSession{token: token, dial: dial}
		if err := s.connect(ctx, addr); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", addr, err))
			continue
		}
		return s, nil
	}
	if len(errs) == 0 {
		return nil, errors.New("the token has no address in it: create another")
	}
	return nil, errors.Join(errs...)
}

// openRenewalSession connects to a node of a cluster whose root is known.
func openRenewalSession(ctx context.Context, root *x509.Certificate, addr string) (*joinSession, error) {
	c, err := peerlink.Dial(ctx, addr, identity.JoinClientTLS(peerlink.ALPNJoin, func(presented *x509.Certificate) error {
		if !presented.Equal(root) {
			return identity.ErrUnknownCA
		}
		return nil
	}))
	if err != nil {
		return nil, err
	}
	return &joinSession{client: c, addr: addr, rootCert: root}, nil
}

// connect dials addr and verifies that the genesis record matches the token's digest and that the server's certificate
// chains to its root. No part of the token is sent before that.
func (s *joinSession) connect(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	c, err := s.dial(ctx, addr, identity.JoinClientTLS(peerlink.ALPNJoin, nil))
	if err != nil && lacksIPVersion(addr, interfaceAddrs()) {
		return fmt.Errorf("this machine has no address of the same IP version as the node: give it one, or set advertise "+
			"in the nodes' node.toml to addresses that it can reach and create a new token: %w", err)
	}
	if err != nil {
		return fmt.Errorf("no response on the node's mesh port: check the address and that a firewall lets UDP "+
			"through, or TCP on the same port: %w", err)
	}
	s.client, s.addr = c, addr
	b, err := s.get(ctx, "/genesis")
	if err == nil {
		err = s.verifyGenesis(b)
	}
	if err != nil {
		c.Close()
	}
	if errors.Is(err, context.DeadlineExceeded) { // reachable, but slow
		err = fmt.Errorf("%w: %w", errNodeTooSlow, err)
	}
	return err
}

// reconnect replaces a lost connection with a new one to the same address.
func (s *joinSession) reconnect(ctx context.Context) error {
	s.client.Close()
	return s.connect(ctx, s.addr)
}

func (s *joinSession) verifyGenesis(b []byte) error {
	epochs, err := record.OpenGenesis(b)
	if err != nil {
		return err
	}
	now := epochs[len(epochs)-1]
	g := now.Genesis
	if now.ID != s.token.Genesis {
		return fmt.Errorf("this node belongs to a different cluster (%s) than the token: check the address, or create "+
			"a token there", g.Cluster)
	}
	presented, ok := identity.PeerRoot(s.client.TLS())
	if !ok || !bytes.Equal(presented.Raw, g.Root) {
		return errors.New("this node's certificate does not belong to the token's cluster: the connection may be intercepted")
	}
	s.epoch, s.genesis, s.rootCert = now, g, presented
	return nil
}

func (s *joinSession) tokenID() perigee.KeyID {
	return record.KeyIDOf(s.token.Key().Public().(ed25519.PublicKey))
}

func (s *joinSession) close() { s.client.Close() }

func (s *joinSession) get(ctx context.Context, path string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := s.client.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxJoinBodyBytes))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("request for %s returned %s", path, resp.Status)
	}
	return b, err
}

// postSigned sends body with proofs of one or two keys (owner may be nil) that are bound to the
// connection.
func (s *joinSession) postSigned(ctx context.Context, path string, key, owner ed25519.PrivateKey, body, reply any) error {
	b, err := record.Marshal(body)
	if err != nil {
		return err
	}
	err = s.sendSigned(ctx, path, key, owner, b, reply)
	var serverErr *serverError
	if !errors.As(err, &serverErr) || serverErr.RetryAddr == "" {
		return err
	}
	// Only the signer named in the token may redeem it. Proofs are bound to the connection to prevent relaying, so
	// connect to that signer directly.
	s.client.Close()
	if err := s.connect(ctx, serverErr.RetryAddr); err != nil {
		return fmt.Errorf("redeem the token at %s: %w", serverErr.RetryAddr, err)
	}
	return s.sendSigned(ctx, path, key, owner, b, reply)
}

func (s *joinSession) sendSigned(ctx context.Context, path string, key, owner ed25519.PrivateKey, body []byte, reply any) (err error) {
	env := signedRequest{Body: body}
	if env.Proof, err = identity.JoinProof(key, s.client.TLS(), body); err != nil {
		return err
	}
	if owner != nil {
		if env.KeySignature, err = identity.JoinProof(owner, s.client.TLS(), body); err != nil {
			return err
		}
	}
	return s.post(ctx, path, env, reply)
}

// post sends one request. An error response is returned as a *serverError.
func (s *joinSession) post(ctx context.Context, path string, body, reply any) error {
	b, err := record.Marshal(body)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee"+path, bytes.NewReader(b))
	if err != nil {
		return err
	}
	r.Header.Set(levelHeader, strconv.Itoa(feature.Level))
	if s.acceptsRelay {
		r.Header.Set(acceptsRelayHeader, "1")
	}
	resp, err := s.client.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if b, err = io.ReadAll(io.LimitReader(resp.Body, maxJoinBodyBytes)); err != nil {
		return err
	}
	if resp.StatusCode == http.StatusOK {
		return record.Unmarshal(b, reply)
	}
	var e joinError
	if err := record.Unmarshal(b, &e); err != nil || e.Error == "" {
		e.Error, e.Retryable = "the cluster responded with "+resp.Status, resp.StatusCode == http.StatusServiceUnavailable
	}
	return &serverError{e}
}
