package certs

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// publishEncrypted encrypts v for the nodes that may have it and writes it to the cluster metadata.
func (s *Issuer) publishEncrypted(ctx context.Context, name perigee.WebName, expires time.Time, v any) error {
	_, err := s.writeEncryptedEntry(ctx, name, expires, v)
	return err
}

// publishAndWait is like publishEncrypted, but waits until the entry appears in the View.
func (s *Issuer) publishAndWait(ctx context.Context, name perigee.WebName, expires time.Time, v any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed := s.cfg.Gossip.Watch(ctx)
	version, err := s.writeEncryptedEntry(ctx, name, expires, v)
	for err == nil {
		if e := s.cfg.Gossip.View().Desired.Web[name]; e != nil && e.Version >= version {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	return err
}

// writeEncryptedEntry implements publishEncrypted and returns the entry's version.
func (s *Issuer) writeEncryptedEntry(ctx context.Context, name perigee.WebName, expires time.Time, v any, removed ...identity.Recipient) (version uint64, err error) {
	text, err := acme.Pack(v)
	if err != nil {
		return 0, err
	}
	p := &record.SharedTLSData{
		Item:    name.Item,
		Name:    name.Name,
		Version: uint64(time.Now().UnixMicro()),
		Chain:   s.cfg.Identity.Chain(),
	}
	if !expires.IsZero() {
		p.Expires = expires.Unix()
	}
	recipients := append(s.encryptionRecipients(s.cfg.Gossip.View(), name), removed...)
	env, err := identity.Seal(text, recipients, encryptionContext(s.cfg.Identity, name, p.Version))
	if err != nil {
		return 0, err
	}
	if p.Sealed, err = env.Marshal(); err != nil {
		return 0, err
	}
	return p.Version, s.submit(ctx, p)
}

// submit signs a record and stores it, even if ctx is canceled.
func (s *Issuer) submit(ctx context.Context, p record.Payload) error {
	_, b, err := record.Sign(s.cfg.Identity.Key(), s.cfg.Identity.Cluster(), s.cfg.Epoch, s.cfg.Gossip.Now(), nil, p)
	if err != nil {
		return err
	}
	_, err = s.cfg.Gossip.Submit(context.WithoutCancel(ctx), b)
	return err
}

// encryptionRecipients returns the nodes that may decrypt an entry. Accounts and order histories go to issuers.
// Certificates and ticket keys go to the nodes inside the residency of the functions served at the name.
func (s *Issuer) encryptionRecipients(view *perigee.View, name perigee.WebName) (out []identity.Recipient) {
	for id, p := range view.Observed.Nodes {
		if len(p.Sealing) == 0 || view.Desired.Revoked[id] {
			continue
		}
		if id != s.self() && (p.State == perigee.NodeDead || p.State == perigee.NodeLeft) {
			continue
		}
		if isIssuerOnlyItem(name.Item) && !p.HasRole(perigee.RoleIssuer) {
			continue
		}
		if !isIssuerOnlyItem(name.Item) {
			if _, ok := placement.Terminates(view.Desired, name.Name, p.NodeClaims); !ok {
				continue
			}
		}
		out = append(out, identity.Recipient{Node: id, Key: p.Sealing})
	}
	return out
}

// isIssuerOnlyItem reports whether a kind of TLS data is shared only with the nodes that order certificates, regardless
// of their region.
func isIssuerOnlyItem(item perigee.WebItem) bool {
	return item == perigee.WebAccount || item == perigee.WebOrders
}

// noLongerAllowedRecipients returns the recipients of an entry that may no longer have it, because they were removed or
// a residency rule now excludes them. They already know the key, so it must be replaced.
func noLongerAllowedRecipients(view *perigee.View, e *perigee.WebEntry) (ids []perigee.NodeID) {
	env, err := identity.ParseEnvelope(e.Sealed)
	if err != nil || e.Item == perigee.WebOrders {
		return nil // gossip rejects invalid envelopes, and order histories are not secret
	}
	for _, w := range env.Keys {
		gone := view.Desired.Revoked[w.Node]
		if p := view.Observed.Nodes[w.Node]; p != nil && e.Item != perigee.WebAccount && !gone {
			_, in := placement.Terminates(view.Desired, e.Name, p.NodeClaims)
			gone = !in
		}
		if gone {
			ids = append(ids, w.Node)
		}
	}
	return ids
}

// keyKnownToExcludedNode reports whether a shared private key was encrypted for a node that has since been removed or
// excluded by a residency rule.
func keyKnownToExcludedNode(view *perigee.View, e *perigee.WebEntry) bool {
	return len(noLongerAllowedRecipients(view, e)) > 0
}

// chooseReencryptingIssuer chooses the issuer that re-encrypts an entry from among those that can decrypt it. The issuer
// responsible for the name may have joined or returned after the entry was encrypted.
func chooseReencryptingIssuer(view *perigee.View, name string, env *identity.Envelope) perigee.NodeID {
	return chooseIssuer(view, name, slices.DeleteFunc(availableIssuers(view), func(id perigee.NodeID) bool { return !env.SealedTo(id) }))
}

func hasExpired(e *perigee.WebEntry) bool { return !e.Expires.IsZero() && time.Now().After(e.Expires) }

// entriesToReencrypt returns the entries that this issuer must re-encrypt for new nodes.
func (s *Issuer) entriesToReencrypt(view *perigee.View) (list []*perigee.WebEntry) {
	for name, e := range view.Desired.Web {
		if hasExpired(e) {
			continue
		}
		env, err := identity.ParseEnvelope(e.Sealed)
		if err != nil || chooseReencryptingIssuer(view, name.Name, env) != s.self() {
			continue
		}
		lacksNodes := slices.ContainsFunc(s.encryptionRecipients(view, name), func(r identity.Recipient) bool { return !env.SealedTo(r.Node) })
		if lacksNodes && !s.awaitsNewKey(view, e) {
			list = append(list, e)
		}
	}
	return list
}

// awaitsNewKey reports whether a leaked entry is left alone until its key is replaced. A certificate that only removed
// nodes know is not left alone for long, because the CA's limits can postpone its replacement for days.
func (s *Issuer) awaitsNewKey(view *perigee.View, e *perigee.WebEntry) bool {
	excluded := noLongerAllowedRecipients(view, e)
	if s.acmeClient.Load() == nil || len(excluded) == 0 {
		return false
	}

	isWildcardCert := e.Item == perigee.WebCertificate && manifest.IsWildcard(e.Name)
	if isWildcardCert && wildcardChallenge(s.acmeClient.Load(), view, e.Name) == "" {
		return false // only an import can replace it
	}

	isMember := func(id perigee.NodeID) bool { return !view.Desired.Revoked[id] }
	if e.Item != perigee.WebCertificate || slices.ContainsFunc(excluded, isMember) {
		return true
	}

	// If this issuer is about to order, it must not overwrite the result. Otherwise the responsible issuer is one of the
	// new nodes, and needs the certificate to replace it.
	isResponsible := s.responsibleIssuer(view, e.Name) == s.self()
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.orders[e.Name]
	hasFailed := o != nil && !o.Running && o.Error != ""
	isDelayed := hasFailed && o.TakenOverBy == ""
	return isResponsible && !isDelayed
}

// removedRecipients keeps the removed nodes on the list of a certificate's recipients, which is the evidence that its
// key must be replaced. They get a public key whose private half is discarded.
func (s *Issuer) removedRecipients(view *perigee.View, e *perigee.WebEntry) (list []identity.Recipient) {
	if s.acmeClient.Load() == nil {
		return nil
	}

	for _, id := range noLongerAllowedRecipients(view, e) {
		if !view.Desired.Revoked[id] {
			continue // it needs the real key if the residency changes again
		}
		key, _ := ecdh.X25519().GenerateKey(rand.Reader) // never fails
		list = append(list, identity.Recipient{Node: id, Key: key.PublicKey().Bytes()})
	}
	return list
}

// reencryptForNewNodes encrypts the shared certificates and keys again so that nodes that joined later can decrypt
// them.
func (s *Issuer) reencryptForNewNodes(ctx context.Context, view *perigee.View) {
	for _, e := range s.entriesToReencrypt(view) {
		name := e.WebName
		var v any = &acme.Certificate{}
		switch name.Item {
		case perigee.WebAccount:
			v = &sharedAccount{}
		case perigee.WebTickets:
			v = &ticketKeys{}
		case perigee.WebOrders:
			v = &orderHistory{}
		}
		ok, err := decryptEntry(s.cfg.Identity, e, v)
		if err == nil && ok {
			_, err = s.writeEncryptedEntry(ctx, name, e.Expires, v, s.removedRecipients(view, e)...)
			if err == nil {
				s.log.Info("re-encrypted a certificate or key for new nodes", "item", string(name.Item), "host", name.Name)
				continue
			}
		}
		s.log.Warn("failed to re-encrypt a certificate or key for new nodes", "item", string(name.Item), "host", name.Name, "err", err)
	}
}
