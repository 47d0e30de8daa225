package certs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
)

// sharedAccount is the content of an account entry. Account.CA holds the cluster's ACME settings, so only one node needs
// to be configured.
type sharedAccount struct {
	acme.Account

	// Declared has the settings that each issuer last had in its node.toml. An issuer shares only what has changed
	// there, so issuers with different files do not keep overwriting each other.
	Declared map[perigee.NodeID]acme.Config `json:"declared,omitempty"`

	// Chosen is when an issuer switched to this CA. The entry's own time does not tell, because it is rewritten for new nodes.
	Chosen time.Time `json:"chosen,omitzero"`
}

// declare applies the changes in an issuer's own settings, and reports whether there were any.
func (a *sharedAccount) declare(id perigee.NodeID, own acme.Config) bool {
	before := a.Declared[id]

	// Issuers must agree on whether there is a wildcard, so there is one as long as any of them has acme_dns.
	addsDNS := a.CA.DNS == nil && own.DNS != nil
	if sameJSON(before, own) && !addsDNS {
		return false
	}

	if own.Email != before.Email {
		a.CA.Email = own.Email
	}
	if !bytes.Equal(own.Roots, before.Roots) {
		a.CA.Roots = own.Roots
	}
	if addsDNS || !sameJSON(own.DNS, before.DNS) {
		a.CA.DNS = own.DNS
	}

	if a.Declared == nil {
		a.Declared = map[perigee.NodeID]acme.Config{}
	}
	a.Declared[id] = own
	return true
}

// reconcileACMESettings uses the cluster's settings wherever this node has none, and notes whether it has any to share.
func (s *Issuer) reconcileACMESettings(view *perigee.View) {
	if s.settingsCheckedFor == view.Desired {
		return
	}
	s.settingsCheckedFor, s.settingsUnshared = view.Desired, false

	latest := s.latestAccount(view)
	if s.ownSettings == nil {
		if latest != nil {
			s.useSettings(latest.CA)
		}
		return
	}

	own := *s.ownSettings
	shared := s.openAccount(view.Desired.Web[s.accountEntryName()])
	if shared == nil {
		return
	}
	if latest != nil && latest.CA.Directory == own.Directory && !latest.Chosen.IsZero() {
		s.directoryDeclared.Store(true)
	}
	s.settingsUnshared = shared.declare(s.self(), own) || !s.directoryDeclared.Load()

	own.DNS = cmp.Or(own.DNS, shared.CA.DNS)
	if own.Roots == nil {
		own.Roots = shared.CA.Roots
	}
	s.useSettings(own)
}

// latestAccount returns the account at the CA that was chosen last, or nil if that is not known yet.
func (s *Issuer) latestAccount(view *perigee.View) (latest *sharedAccount) {
	var latestAt time.Time
	for name, e := range view.Desired.Web {
		if name.Item != perigee.WebAccount {
			continue
		}

		a := s.openAccount(e)
		if a == nil {
			env, err := identity.ParseEnvelope(e.Sealed)
			if err == nil && !keyKnownToExcludedNode(view, e) && chooseReencryptingIssuer(view, e.Name, env) != "" {
				return nil // it is about to be shared with this node
			}
			continue
		}

		if latest == nil || cmp.Or(a.Chosen.Compare(latest.Chosen), e.Created.Compare(latestAt)) > 0 {
			latest, latestAt = a, e.Created
		}
	}
	return latest
}

// openAccount returns nil if there is no entry, or this node cannot decrypt it.
func (s *Issuer) openAccount(e *perigee.WebEntry) *sharedAccount {
	if e == nil {
		return nil
	}

	var a sharedAccount
	ok, err := decryptEntry(s.cfg.Identity, e, &a)
	if err != nil {
		s.log.Warn("failed to decrypt the ACME account", "err", err)
	}
	if !ok || err != nil {
		return nil
	}
	return &a
}

// useSettings replaces the ACME client if its settings differ, and retries the orders that failed with the old ones.
func (s *Issuer) useSettings(settings acme.Config) {
	old := s.acmeClient.Load()
	if old != nil && sameJSON(old.Config(), settings) {
		return
	}

	settings.Logger, settings.Agent = s.log, "perigee/"+perigee.Version
	client, err := acme.New(settings)
	if err != nil {
		s.log.Warn("failed to adopt another issuer's ACME settings", "err", err)
		return
	}
	s.previousClient.Store(old)
	s.acmeClient.Store(client)

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.orders {
		o.NextAttempt = time.Time{}
	}
}

// shareOwnSettings rewrites the account entry with the changes in this node's settings.
func (s *Issuer) shareOwnSettings(ctx context.Context) error {
	if s.otherIssuerIsOrdering(ctx, s.acmeDirectoryURL()) {
		return errWaitingForIssuer
	}
	a, e, err := s.account()
	if err != nil {
		return err
	}
	if a.Next != nil || keyKnownToExcludedNode(s.cfg.Gossip.View(), e) {
		return errWaitingForIssuer // the key is rotated first
	}

	if err := s.publishAndWait(ctx, s.accountEntryName(), time.Time{}, s.withSettings(a)); err != nil {
		return err
	}
	s.directoryDeclared.Store(true)
	s.log.Info("shared this node's ACME settings with the other issuers")
	return nil
}

// withSettings returns the entry for an account, with the cluster's settings and the changes in this node's.
func (s *Issuer) withSettings(a *acme.Account) *sharedAccount {
	shared := &sharedAccount{Account: *a}
	if old := s.openAccount(s.cfg.Gossip.View().Desired.Web[s.accountEntryName()]); old != nil {
		shared.CA, shared.Declared, shared.Chosen = old.CA, old.Declared, old.Chosen
	}

	if s.ownSettings != nil {
		shared.declare(s.self(), *s.ownSettings)
		if !s.directoryDeclared.Load() || shared.Chosen.IsZero() {
			shared.Chosen = time.Now()
		}
	}
	return shared
}

// sameJSON compares the parts of two settings that are shared.
func sameJSON[T acme.Config | *acme.DNS](a, b T) bool {
	first, _ := json.Marshal(a) // these types cannot fail
	second, _ := json.Marshal(b)
	return bytes.Equal(first, second)
}
