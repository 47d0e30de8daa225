package join

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	renewalCheckInterval        = time.Minute     // interval between expiry checks
	renewalRetryDelay           = time.Minute     // retry delay after a failure
	expiredCertRetryDelay       = 5 * time.Second // retry delay once the certificate has expired and peers reject this node
	renewTimeout                = 8 * time.Second // timeout per signer
	maxSignersPerRenewalAttempt = 16              // signers tried per round
)

// Renewer renews this node's certificate. A signer renews its own. Other nodes ask a signer over the join protocol,
// which accepts expired certificates.
type Renewer struct {
	dir              Dir
	membership       *Membership
	joinServer       *Server
	latestRecordTime func() time.Time // returns the timestamp of the latest record
	peerAddrs        func() []string  // lists the addresses of nodes, signers first
	log              *slog.Logger
}

func (r *Renewer) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		backoff.Sleep(ctx, r.renewIfDue(ctx))
	}
	return nil
}

// NewRenewer returns a Renewer. Only a signer needs the join server. latestRecordTime reads the cluster metadata,
// and addrs lists node addresses with signers first.
func NewRenewer(dir Dir, m *Membership, join *Server, latestRecordTime func() time.Time, addrs func() []string, log *slog.Logger) *Renewer {
	return &Renewer{
		dir:              dir,
		membership:       m,
		joinServer:       join,
		latestRecordTime: latestRecordTime,
		peerAddrs:        addrs,
		log:              log,
	}
}

// renewIfDue renews the certificate if it is due and returns the delay until the next check.
func (r *Renewer) renewIfDue(ctx context.Context) time.Duration {
	left := time.Until(r.membership.Identity.Expires())
	if left >= identity.NodeLifetime/2 && !r.certIssuedInFuture(time.Now()) {
		return renewalCheckInterval
	}
	if err := r.Renew(ctx); err != nil {
		if ctx.Err() == nil {
			r.log.Warn("failed to renew this node's certificate", "err", err, "expires", r.membership.Identity.Expires())
		}
		if left < 0 {
			return expiredCertRetryDelay
		}
		return renewalRetryDelay
	}
	return renewalCheckInterval
}

// certIssuedInFuture reports whether the certificate was issued by a clock that was ahead. Peers accept such a
// certificate but reject records that are signed before it becomes valid. If the latest record is also in the future,
// no renewal is needed: either the local clock is behind, or new records get later timestamps anyway.
func (r *Renewer) certIssuedInFuture(now time.Time) bool {
	begins := r.membership.Identity.NotBefore()
	return begins.After(now) && r.latestRecordTime().Before(begins)
}

// Renew obtains and installs a new certificate.
func (r *Renewer) Renew(ctx context.Context) error {
	if err := r.obtainCertificate(ctx); err != nil {
		return err
	}
	r.log.Info("certificate renewed", "expires", r.membership.Identity.Expires())
	return nil
}

// installCertificate validates a certificate, saves it to disk and then activates it.
func (r *Renewer) installCertificate(chain [][]byte) error {
	fresh, err := identity.NewNode(r.membership.Genesis.Cluster, r.membership.Identity.Root(), r.membership.Identity.Key(), chain)
	if err != nil {
		return fmt.Errorf("invalid renewed certificate: %w", err)
	}
	was := r.membership.Identity
	newer := fresh.Expires().After(was.Expires())
	if was.NotBefore().After(time.Now()) { // issued by a clock that was ahead
		newer = fresh.NotBefore().Before(was.NotBefore())
	}
	switch {
	case fresh.Claims().ID != was.Claims().ID:
		return fmt.Errorf("the renewed certificate is for node %s", fresh.Claims().ID)
	case !newer:
		return errors.New("the renewed certificate is not newer than the current one")
	}
	if err := r.dir.SaveChain(chain); err != nil {
		return err
	}
	return r.membership.Identity.SetChain(chain)
}

// obtainCertificate tries the signers in turn and installs the first valid certificate.
func (r *Renewer) obtainCertificate(ctx context.Context) error {
	old := r.membership.Identity.Chain()
	if r.membership.Signer != nil {
		chain, err := r.joinServer.reissueCertificate(old, func(ed25519.PublicKey) error { return nil })
		if err != nil {
			return err
		}
		return r.installCertificate(chain)
	}
	errs := []error{errors.New("no signer renewed the certificate")}
	for i, addr := range r.peerAddrs() {
		if i == maxSignersPerRenewalAttempt {
			break
		}
		chain, err := r.requestRenewal(ctx, addr, old)
		if err == nil {
			err = r.installCertificate(chain)
		}
		if err == nil {
			return nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	if len(errs) == 1 {
		errs = append(errs, errors.New("no signer is known: `perigee node ls` shows the roles"))
	}
	return errors.Join(errs...)
}

func (r *Renewer) requestRenewal(ctx context.Context, addr string, old [][]byte) ([][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	s, err := openRenewalSession(ctx, r.membership.Identity.Root(), addr)
	if err != nil {
		return nil, err
	}
	defer s.close()
	var reply renewReply
	err = s.postSigned(ctx, "/renew", r.membership.Identity.Key(), nil, renewRequest{Chain: old}, &reply)
	return reply.Chain, err
}
