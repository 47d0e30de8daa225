package webcert

import (
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/placement"
)

// share encrypts v for the nodes that may have it and writes it to the cluster metadata.
func (s *Issuer) share(ctx context.Context, name perigee.WebName, expires time.Time, v any) error {
	_, err := s.put(ctx, name, expires, v)
	return err
}

// shareAndWait is like share, but waits until the entry appears in the View.
func (s *Issuer) shareAndWait(ctx context.Context, name perigee.WebName, expires time.Time, v any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed := s.gossip.Watch(ctx)
	version, err := s.put(ctx, name, expires, v)
	for err == nil {
		if e := s.gossip.View().Desired.Web[name]; e != nil && e.Version >= version {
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

// put implements share and returns the entry's version.
func (s *Issuer) put(ctx context.Context, name perigee.WebName, expires time.Time, v any) (version uint64, err error) {
	text, err := acme.Pack(v)
	if err != nil {
		return 0, err
	}
	p := &record.Web{Item: name.Item, Name: name.Name, Version: uint64(time.Now().UnixMicro()), Chain: s.identity.Chain()}
	if !expires.IsZero() {
		p.Expires = expires.Unix()
	}
	env, err := identity.Seal(text, s.recipients(s.gossip.View(), name), sealContext(s.identity, name, p.Version))
	if err != nil {
		return 0, err
	}
	if p.Sealed, err = env.Marshal(); err != nil {
		return 0, err
	}
	_, b, err := record.Sign(s.identity.Key(), s.identity.Cluster(), s.epoch, s.gossip.Now(), nil, p)
	if err != nil {
		return 0, err
	}
	_, err = s.gossip.Submit(context.WithoutCancel(ctx), b)
	return p.Version, err
}

// recipients returns the nodes that may decrypt an entry. Accounts and order histories go to issuers. Certificates and
// ticket keys go to the nodes inside the residency of the functions served at the name.
func (s *Issuer) recipients(view *perigee.View, name perigee.WebName) (out []identity.Recipient) {
	for id, p := range view.Observed.Nodes {
		if len(p.Sealing) == 0 || view.Desired.Revoked[id] {
			continue
		}
		if id != s.self() && (p.State == perigee.NodeDead || p.State == perigee.NodeLeft) {
			continue
		}
		if issuersOnly(name.Item) && !p.HasRole(perigee.RoleIssuer) {
			continue
		}
		if !issuersOnly(name.Item) {
			if _, ok := placement.Terminates(view.Desired, name.Name, p.NodeClaims); !ok {
				continue
			}
		}
		out = append(out, identity.Recipient{Node: id, Key: p.Sealing})
	}
	return out
}

// issuersOnly reports whether an item is shared only with issuers, regardless of their region.
func issuersOnly(item perigee.WebItem) bool {
	return item == perigee.WebAccount || item == perigee.WebOrders
}

// excludedRecipients returns the recipients of an entry that may no longer have it, because they were removed or a
// residency rule now excludes them. They already know the key, so it must be replaced.
func excludedRecipients(view *perigee.View, e *perigee.WebEntry) (ids []perigee.NodeID) {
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

// leaked reports whether an entry is known to a node that may no longer have it.
func leaked(view *perigee.View, e *perigee.WebEntry) bool {
	return len(excludedRecipients(view, e)) > 0
}

// resharingIssuer chooses the issuer that re-encrypts an entry from among those that can decrypt it. The issuer
// responsible for the name may have joined or returned after the entry was encrypted.
func resharingIssuer(view *perigee.View, name string, env *identity.Envelope) perigee.NodeID {
	return chooseIssuer(view, name, slices.DeleteFunc(issuers(view), func(id perigee.NodeID) bool { return !env.SealedTo(id) }))
}

// entriesToReshare returns the entries that this issuer must re-encrypt for new nodes. If a CA is configured, leaked
// entries are skipped until their key is replaced, because re-encrypting them would erase the evidence of the leak.
func (s *Issuer) entriesToReshare(view *perigee.View) (list []*perigee.WebEntry) {
	for name, e := range view.Desired.Web {
		if !e.Expires.IsZero() && time.Now().After(e.Expires) || s.client.Load() != nil && leaked(view, e) {
			continue
		}
		env, err := identity.ParseEnvelope(e.Sealed)
		if err != nil || resharingIssuer(view, name.Name, env) != s.self() {
			continue
		}
		if slices.ContainsFunc(s.recipients(view, name), func(r identity.Recipient) bool { return !env.SealedTo(r.Node) }) {
			list = append(list, e)
		}
	}
	return list
}

// reshare re-encrypts existing entries for new nodes.
func (s *Issuer) reshare(ctx context.Context, view *perigee.View) {
	for _, e := range s.entriesToReshare(view) {
		name := e.WebName
		var v any = &acme.Certificate{}
		switch name.Item {
		case perigee.WebAccount:
			v = &acme.Account{}
		case perigee.WebTickets:
			v = &ticketKeys{}
		case perigee.WebOrders:
			v = &orderTimes{}
		}
		ok, err := unseal(s.identity, e, v)
		if err == nil && ok {
			err = s.share(ctx, name, e.Expires, v)
			if err == nil {
				s.log.Info("shared with new nodes", "item", string(name.Item), "host", name.Name)
				continue
			}
		}
		s.log.Warn("failed to share with new nodes", "item", string(name.Item), "host", name.Name, "err", err)
	}
}
