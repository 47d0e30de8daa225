package certs

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// Signer obtains certificates from the cluster's own CA. A signer node issues them locally. Other nodes ask a signer
// over the control connection:
//
//	POST /web/sign    a certificate request (DER) -> the chain (PEM)
//	POST /web/ca      -> the certificate of the cluster's web CA, for clients (DER)
type Signer struct {
	identity         *identity.Node
	ca               *identity.Authority // nil unless this node is a signer
	gossip           *gossip.Gossip
	controlTransport func(perigee.NodeID) http.RoundTripper
	sortByDistance   func([]perigee.NodeID) []perigee.NodeID
	limiter          *rate.Limiter // rate limit for requests from peers
}

const (
	maxCSRBytes           = 16 << 10
	signRequestTimeout    = 2500 * time.Millisecond // timeout per signer; short because a TLS handshake is waiting
	maxSignersToTry       = 3                       // maximum number of signers to try
	signRequestsPerSecond = 20
)

// NewSigner returns a signer; nearest sorts nodes by their distance.
func NewSigner(cfg Config, nearest func([]perigee.NodeID) []perigee.NodeID) *Signer {
	return &Signer{
		identity:         cfg.Identity,
		ca:               cfg.CA,
		gossip:           cfg.Gossip,
		controlTransport: cfg.Control,
		sortByDistance:   nearest,
		limiter:          rate.NewLimiter(signRequestsPerSecond, 5*signRequestsPerSecond),
	}
}

// Sign returns the chain for a certificate request, as PEM.
func (s *Signer) Sign(ctx context.Context, csr []byte) ([]byte, error) {
	if s.ca != nil {
		return s.signCSR(csr, s.identity.Claims())
	}
	return s.requestFromSigners(ctx, "/web/sign", csr)
}

// requestFromSigners tries the nearest signers in order and returns the first successful response.
func (s *Signer) requestFromSigners(ctx context.Context, path string, body []byte) ([]byte, error) {
	var signers []perigee.NodeID
	for id, p := range s.gossip.View().Observed.Nodes {
		if p.HasRole(perigee.RoleSigner) && (p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect) {
			signers = append(signers, id)
		}
	}
	if len(signers) == 0 {
		return nil, errors.New("no signer node is up: start one (`perigee node ls` shows the roles)")
	}
	var errs []error
	for _, id := range s.sortByDistance(signers)[:min(len(signers), maxSignersToTry)] {
		reply, err := s.postToSigner(ctx, id, path, body)
		if err == nil {
			return reply, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", id, err))
	}
	return nil, errors.Join(errs...)
}

func (s *Signer) postToSigner(ctx context.Context, id perigee.NodeID, path string, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, signRequestTimeout)
	defer cancel()
	return peercall.Post(ctx, s.controlTransport(id), path, body)
}

// signCSR signs a certificate request if all its hosts belong to functions and the node may terminate TLS for them. The
// CA validates the rest of the request.
func (s *Signer) signCSR(der []byte, node perigee.NodeClaims) ([]byte, error) {
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	desired := s.gossip.View().Desired
	for _, name := range csr.DNSNames {
		if !desired.NeedsCertificate(name) {
			return nil, fmt.Errorf("no function serves %q", name)
		}
		if rule, ok := placement.Terminates(desired, name, node); !ok {
			return nil, fmt.Errorf("%s excludes %s: that node may not hold a key for %q", rule, node.ID, name)
		}
	}
	return s.ca.IssueWeb(csr, s.gossip.IssueTime(s.ca))
}

// ClientRoot returns the web CA certificate that clients should install, fetching it from a signer if necessary.
func (s *Signer) ClientRoot(ctx context.Context) ([]byte, error) {
	if s.ca == nil {
		return s.requestFromSigners(ctx, "/web/ca", nil)
	}
	root, err := s.ca.WebRoot(time.Now())
	if err != nil {
		return nil, err
	}
	return root.Raw, nil
}

func (s *Signer) Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		der, err := io.ReadAll(http.MaxBytesReader(w, io.NopCloser(peercall.PacedReader(w, r, time.Now().Add(peercall.StallTime))), maxCSRBytes))
		switch {
		case err != nil:
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		case s.ca == nil:
			http.Error(w, "this node is not a signer", http.StatusForbidden)
			return
		case !s.limiter.Allow():
			http.Error(w, "too many certificate requests: try again", http.StatusTooManyRequests)
			return
		}
		from, _ := peercall.PeerOf(r) // empty claims fail every residency rule
		chain, err := s.signCSR(der, from)
		if err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		w.Write(chain)
	})
}

// ServeRoot handles POST /web/ca on the control connection.
func (s *Signer) ServeRoot(w http.ResponseWriter, r *http.Request) {
	if s.ca == nil {
		http.Error(w, "this node is not a signer", http.StatusForbidden)
		return
	}
	der, err := s.ClientRoot(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Write(der)
}
