package certs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
)

func (s *Issuer) accountEntryName() perigee.WebName {
	return perigee.WebName{Item: perigee.WebAccount, Name: s.acmeDirectoryURL()}
}

// hasAccount reports whether the cluster has an ACME account that the CA has not rejected.
func (s *Issuer) hasAccount(view *perigee.View) bool {
	e := view.Desired.Web[s.accountEntryName()]
	return e != nil && e.Version != s.rejectedACMEAccountVersion.Load()
}

// account returns the latest shared version of the ACME account.
func (s *Issuer) account() (*acme.Account, *perigee.WebEntry, error) {
	view := s.cfg.Gossip.View()
	e := view.Desired.Web[s.accountEntryName()]
	if !s.hasAccount(view) {
		return nil, nil, errWaitingForIssuer // the responsible issuer will create the account
	}
	a := &acme.Account{}
	if ok, err := decryptEntry(s.cfg.Identity, e, a); err != nil || ok {
		return a, e, err
	}
	return nil, nil, errWaitingForIssuer // another issuer will share the account with this node
}

// registerAccount creates the ACME account unless another issuer already has.
func (s *Issuer) registerAccount(ctx context.Context) error {
	if s.otherIssuerIsOrdering(ctx, s.acmeDirectoryURL()) {
		return errWaitingForIssuer
	}
	if s.hasAccount(s.cfg.Gossip.View()) {
		return nil
	}
	if err := s.checkCA(ctx); err != nil {
		return err
	}
	a, err := s.acmeClient.Load().Register(ctx)
	if err != nil {
		return err
	}
	s.log.Info("ACME account created", "url", a.URL)
	return s.publishAndWait(ctx, s.accountEntryName(), time.Time{}, s.withSettings(a))
}

// accountKeyExposedOrHalfRotated reports whether this issuer should rotate the account key, because a removed node knows
// it or an earlier rotation was interrupted.
func (s *Issuer) accountKeyExposedOrHalfRotated(view *perigee.View) bool {
	e := view.Desired.Web[s.accountEntryName()]
	if !s.hasAccount(view) || s.acmeDirectoryURL() == "" {
		return false
	}
	if s.lastDecryptedAccount == nil || s.lastDecryptedAccount.Version != e.Version || s.lastDecryptedAccount.By != e.By {
		var a acme.Account
		ok, err := decryptEntry(s.cfg.Identity, e, &a)
		s.lastDecryptedAccount, s.accountKeyRotationPending = e, ok && err == nil && a.Next != nil
	}
	if !s.accountKeyRotationPending && !keyKnownToExcludedNode(view, e) {
		return false
	}
	env, err := identity.ParseEnvelope(e.Sealed)
	return err == nil && chooseReencryptingIssuer(view, e.Name, env) == s.self()
}

// rotateAccountKey rotates the account key. The new key is shared with the cluster before it is sent to the CA, so that it
// survives the loss of this node.
func (s *Issuer) rotateAccountKey(ctx context.Context) error {
	if s.otherIssuerIsOrdering(ctx, s.acmeDirectoryURL()) {
		return errWaitingForIssuer
	}
	a, e, err := s.account()
	if err != nil {
		return err
	}
	known := keyKnownToExcludedNode(s.cfg.Gossip.View(), e)
	if a.Next == nil && !known {
		return nil
	}
	if a.Next != nil {
		if a, err = s.changeAccountKey(ctx, a); err != nil {
			return err
		}
	}
	if known { // a removed node knows the current key, so it also knows any pending one
		if a, err = a.WithNext(); err != nil {
			return err
		}
		if err := s.publishEncrypted(ctx, s.accountEntryName(), time.Time{}, s.withSettings(a)); err != nil {
			return err
		}
		if a, err = s.changeAccountKey(ctx, a); err != nil {
			return err
		}
	}
	if err := s.publishAndWait(ctx, s.accountEntryName(), time.Time{}, s.withSettings(a)); err != nil {
		return err
	}
	s.log.Info("ACME account key rotated", "url", a.URL)
	return nil
}

// changeAccountKey switches the account to its pending key at the CA. If the account is lost, it registers a new one.
func (s *Issuer) changeAccountKey(ctx context.Context, a *acme.Account) (*acme.Account, error) {
	changed, err := s.acmeClient.Load().ChangeKey(ctx, a)
	if errors.Is(err, acme.ErrAccountLost) {
		s.log.Warn("ACME account lost; creating a new one", "err", err)
		return s.acmeClient.Load().Register(ctx)
	}
	return changed, err
}

// acmeDirectoryURL returns the ACME directory URL, or "" if no CA is configured.
func (s *Issuer) acmeDirectoryURL() string {
	if c := s.acmeClient.Load(); c != nil {
		return c.Config().Directory
	}
	return ""
}

// indexAmongIssuers returns this node's position among the issuers. They take turns creating the account, because some
// may have no CA configured.
func (s *Issuer) indexAmongIssuers(view *perigee.View) int {
	return max(0, slices.Index(availableIssuers(view), s.self()))
}
