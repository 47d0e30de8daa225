package join

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/node/control"
)

const (
	renewEvery   = time.Minute     // how often the certificate's age is looked at
	renewRetry   = time.Minute     // after a failure
	expiredRetry = 5 * time.Second // and when the certificate has expired: no peer talks to this node
	renewAsk     = 8 * time.Second // for one signer
	renewMost    = 16              // signers asked in one round
)

// Renewer keeps this node's certificate young. A signer renews its own; any other node asks the
// signers it knows, over the join protocol, which works with a certificate of any age.
type Renewer struct {
	dir   Dir
	m     *Membership
	join  *Server
	wrote func() time.Time // stamp of the last record here
	addrs func() []string  // lists nodes, signers first
	log   *slog.Logger
}

func (r *Renewer) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		control.Pause(ctx, r.look(ctx))
	}
	return nil
}

// NewRenewer returns a renewer for a member. Only a signer needs the server; wrote returns the stamp of the last record
// here, and addrs lists nodes, signers first.
func NewRenewer(dir Dir, m *Membership, join *Server, wrote func() time.Time, addrs func() []string, log *slog.Logger) *Renewer {
	return &Renewer{dir: dir, m: m, join: join, wrote: wrote, addrs: addrs, log: log}
}

// look renews the certificate if it is time, and returns when to look again.
func (r *Renewer) look(ctx context.Context) time.Duration {
	left := time.Until(r.m.Identity.Expires())
	if left >= identity.NodeLifetime/2 && !r.fromFuture(time.Now()) {
		return renewEvery
	}
	if err := r.Renew(ctx); err != nil {
		if ctx.Err() == nil {
			r.log.Warn("failed to renew this node's certificate", "err", err, "expires", r.m.Identity.Expires())
		}
		if left < 0 {
			return expiredRetry
		}
		return renewRetry
	}
	return renewEvery
}

// fromFuture reports whether the certificate was made by a clock that was ahead. Peers take it, but nothing that is signed
// with it now. If the records are from then, too, the clock here is behind, or what is signed is stamped after them.
func (r *Renewer) fromFuture(now time.Time) bool {
	begins := r.m.Identity.Begins()
	return begins.After(now) && r.wrote().Before(begins)
}

// Renew gets a new certificate and puts it into use.
func (r *Renewer) Renew(ctx context.Context) error {
	if err := r.issue(ctx); err != nil {
		return err
	}
	r.log.Info("certificate renewed", "expires", r.m.Identity.Expires())
	return nil
}

// use puts a certificate into use once it is on the disk.
func (r *Renewer) use(chain [][]byte) error {
	fresh, err := identity.NewNode(r.m.Genesis.Cluster, r.m.Identity.Root(), r.m.Identity.Key(), chain)
	if err != nil {
		return fmt.Errorf("invalid renewed certificate: %w", err)
	}
	was := r.m.Identity
	younger := fresh.Expires().After(was.Expires())
	if was.Begins().After(time.Now()) { // by a clock that was ahead
		younger = fresh.Begins().Before(was.Begins())
	}
	switch {
	case fresh.Claims().ID != was.Claims().ID:
		return fmt.Errorf("the renewed certificate is for node %s", fresh.Claims().ID)
	case !younger && fresh.Expires().Equal(r.m.MeshEnd()):
		return fmt.Errorf("the renewed certificate expires on %s together with the cluster's CA, a limit that only "+
			"signers of version 0.1.0 apply: upgrade that signer", fresh.Expires().Format(time.DateOnly))
	case !younger:
		return errors.New("the renewed certificate is not newer than the current one")
	}
	if err := r.dir.SaveChain(chain); err != nil {
		return err
	}
	return r.m.Identity.SetChain(chain)
}

// issue uses the first good certificate that a signer issues.
func (r *Renewer) issue(ctx context.Context) error {
	old := r.m.Identity.Chain()
	if r.m.Signer != nil {
		chain, err := r.join.renewed(old, func(ed25519.PublicKey) error { return nil })
		if err != nil {
			return err
		}
		return r.use(chain)
	}
	errs := []error{errors.New("no signer renewed the certificate")}
	for i, addr := range r.addrs() {
		if i == renewMost {
			break
		}
		chain, err := r.ask(ctx, addr, old)
		if err == nil {
			err = r.use(chain)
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

func (r *Renewer) ask(ctx context.Context, addr string, old [][]byte) ([][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, renewAsk)
	defer cancel()
	s, err := openRenewal(ctx, r.m.Identity.Root(), addr)
	if err != nil {
		return nil, err
	}
	defer s.close()
	var reply renewReply
	err = s.postSigned(ctx, "/renew", r.m.Identity.Key(), nil, renewRequest{Chain: old}, &reply)
	return reply.Chain, err
}
