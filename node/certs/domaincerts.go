package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/placement"
)

// domainKey is the sealed part of a domain's certificate. The chain is public and stays outside, so that a handshake can
// use the copy in the record.
type domainKey struct {
	Key  []byte `json:"key"`  // PKCS #8
	From string `json:"from"` // the CA's directory URL
}

var errNoCertificate = errors.New("the domain has no certificate")

func openDomainKey(self *identity.Node, d *perigee.Domain) (*domainKey, error) {
	e := d.Certificate
	if e == nil {
		return nil, errNoCertificate
	}
	env, err := identity.ParseEnvelope(e.Sealed)
	if err != nil {
		return nil, err
	}
	text, err := self.Unseal(env, encryptionContext(self, e.WebName, e.Version))
	if err != nil {
		return nil, err
	}

	c := new(domainKey)
	return c, record.Unmarshal(text, c)
}

// replacedLeaf returns the certificate that an order at the client's CA replaces, or nil. The order can be a renewal without
// one: the CA goes by the name, also if the key was lost in a restore or was never shared with this issuer.
func replacedLeaf(self *identity.Node, d *perigee.Domain, client *acme.Client) (leaf *x509.Certificate, isRenewal bool) {
	held, err := openDomainKey(self, d)
	if err != nil {
		return nil, time.Now().Before(time.UnixMicro(d.Expires))
	}
	if held.From != client.Config().Directory {
		return nil, false
	}

	leaf, _ = x509.ParseCertificate(d.Chain[0]) // nil after an error
	return leaf, true
}

// publishCertificate shares a new certificate, and makes the domain active.
func (s *domainIssuer) publishCertificate(ctx context.Context, d *perigee.Domain, cert *acme.Certificate, isRenewal bool) error {
	parsed, err := cert.Parse(d.Host)
	if err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(parsed.PrivateKey)
	if err != nil {
		return err
	}

	// The residency decides who gets the key, and a domain that was removed meanwhile has none.
	view, now := s.cfg.Gossip.View(), time.Now()
	owner := view.Desired.ServedDomain(d.Host)
	if owner == nil || owner.Function != d.Function {
		return nil
	}

	p := perigee.DomainProgress{
		State:    perigee.DomainActive,
		Verified: owner.Verified,
		Selected: owner.Selected,
		Limit:    owner.Limit,
		Renewed:  isRenewal,
		Issued:   max(now.UnixMicro(), d.Issued+1),
		RenewAt:  latestRenewal(now, parsed.Leaf).UnixMicro(),
		Expires:  parsed.Leaf.NotAfter.UnixMicro(),
	}
	return s.sealAndPublish(ctx, view, d, p, parsed.Certificate, &domainKey{Key: key, From: cert.From})
}

func (s *domainIssuer) sealAndPublish(ctx context.Context, view *perigee.View, d *perigee.Domain, p perigee.DomainProgress, chain [][]byte, key *domainKey) error {
	text, err := record.Marshal(key)
	if err != nil {
		return err
	}

	name := perigee.WebName{Item: perigee.WebCertificate, Name: d.Host}
	recipients := s.encryptionRecipients(view, name)
	if p.Issued == d.Issued {
		recipients = append(recipients, stoppedRecipients(view, d, recipients)...)
	}
	env, err := identity.Seal(text, recipients, encryptionContext(s.cfg.Identity, name, uint64(p.Issued)))
	if err != nil {
		return err
	}
	sealed, err := env.Marshal()
	if err != nil {
		return err
	}
	return s.publishState(ctx, d, p, chain, sealed)
}

// stoppedRecipients returns the members that have a domain's key, but are not among the running ones. They stay on its list
// of recipients, so that their removal still replaces the key.
func stoppedRecipients(view *perigee.View, d *perigee.Domain, running []identity.Recipient) (stopped []identity.Recipient) {
	env, excluded := validEnvelope(d), noLongerAllowedRecipients(view, d.Certificate)
	for id, p := range view.Observed.Nodes {
		isRunning := slices.ContainsFunc(running, func(r identity.Recipient) bool { return r.Node == id })
		hasKey := env != nil && env.SealedTo(id) && len(p.Sealing) > 0
		if hasKey && !isRunning && !slices.Contains(excluded, id) {
			stopped = append(stopped, identity.Recipient{Node: id, Key: p.Sealing})
		}
	}
	return stopped
}

// needsResealing reports whether a domain's certificate is encrypted for the wrong nodes, and its record does not reflect
// that yet.
func (s *domainIssuer) needsResealing(view *perigee.View, d *perigee.Domain) bool {
	env := validEnvelope(d)
	if env == nil {
		return false
	}
	if !d.NeedsReplacement && keyKnownToExcludedNode(view, d.Certificate) {
		return true
	}

	isMissing := func(r identity.Recipient) bool { return !env.SealedTo(r.Node) }
	return env.SealedTo(s.self()) && slices.ContainsFunc(s.encryptionRecipients(view, d.Certificate.WebName), isMissing)
}

// reseal encrypts a domain's certificate for the nodes that may have it now. If another node knows the key, it marks the
// certificate for replacement, which the CA's limits can postpone for days.
func (s *domainIssuer) reseal(ctx context.Context, view *perigee.View, d *perigee.Domain) error {
	p := d.DomainProgress
	p.NeedsReplacement = p.NeedsReplacement || keyKnownToExcludedNode(view, d.Certificate)

	held, err := openDomainKey(s.cfg.Identity, d)
	if errors.Is(err, identity.ErrNotRecipient) {
		return s.publishProgress(ctx, d, p)
	}
	if err != nil {
		return err
	}
	return s.sealAndPublish(ctx, view, d, p, d.Chain, held)
}

// decryptedDomainKey is a domain's key that a handshake has used.
type decryptedDomainKey struct {
	version uint64
	key     ecdsa.PrivateKey
}

// forDomain returns a domain's certificate, without Leaf, or nil. Its key is decrypted at its first use, so that a node
// starts as fast with many domains as with none.
func (w *Certs) forDomain(d *perigee.Desired, domain *perigee.Domain) *tls.Certificate {
	e := domain.Certificate
	if e == nil || hasExpired(e) {
		return nil
	}

	// Each handshake gets a copy, because crypto/ecdsa retains half a kilobyte for as long as a key that has signed exists.
	w.domainKeysMu.RLock()
	held, ok := w.domainKeys[domain.Host]
	w.domainKeysMu.RUnlock()
	if !ok || held.version != e.Version {
		key := w.decryptDomainKey(d, domain)
		if key == nil {
			return nil
		}
		held = decryptedDomainKey{e.Version, *key}
		w.domainKeysMu.Lock()
		w.domainKeys[domain.Host] = held
		w.domainKeysMu.Unlock()
	}
	return &tls.Certificate{Certificate: domain.Chain, PrivateKey: &held.key}
}

// decryptDomainKey returns nil if this node may not have the key, or if an issuer has yet to share it.
func (w *Certs) decryptDomainKey(d *perigee.Desired, domain *perigee.Domain) *ecdsa.PrivateKey {
	if _, ok := placement.Terminates(d, domain.Host, w.identity.Claims()); !ok {
		return nil
	}
	held, err := openDomainKey(w.identity, domain)
	if err != nil {
		return nil
	}
	parsed, _ := x509.ParsePKCS8PrivateKey(held.Key)
	key, _ := parsed.(*ecdsa.PrivateKey) // issuers generate no other kind
	return key
}

// hasAllDomainCerts reports whether the certificates of the domains that this node may serve are encrypted for it.
func (w *Certs) hasAllDomainCerts(d *perigee.Desired) bool {
	self := w.identity.Claims()
	for domain := range d.Domains.All() {
		env := validEnvelope(domain)
		if env == nil || env.SealedTo(self.ID) || d.ServedDomain(domain.Host) != domain {
			continue
		}
		if _, mayHoldKey := placement.Terminates(d, domain.Host, self); mayHoldKey {
			return false
		}
	}
	return true
}

// DropDomainKeys forgets the keys of domains that were removed, or whose residency now excludes this node. One goroutine
// calls it when the View changes.
func (w *Certs) DropDomainKeys(before, now *perigee.Desired) {
	for _, host := range now.Domains.ChangedSince(before.Domains) {
		_, mayHoldKey := placement.Terminates(now, host, w.identity.Claims())
		if !mayHoldKey || now.Domains.Owner(host) == nil {
			w.domainKeysMu.Lock()
			delete(w.domainKeys, host)
			w.domainKeysMu.Unlock()
		}
	}
}
