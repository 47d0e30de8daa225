package certs

import (
	"context"
	"crypto/rand"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/placement"
)

const (
	ticketKeyRotationInterval = 12 * time.Hour
	ticketKeysRetained        = 3              // keys retained, so a session can be resumed for 24 to 36 hours
	ticketKeyLifetime         = 36 * time.Hour // if the keys are not rotated by then, each node falls back to local keys
	ticketRotationRetryDelay  = 5 * time.Second
)

// ticketKeys holds TLS session ticket keys, newest first. The first key encrypts new tickets, and all keys can decrypt.
// They can expose TLS 1.2 traffic (but not TLS 1.3), so they are shared only with nodes that may terminate TLS for the
// hosts. For forward secrecy, they are random rather than derived from a cluster secret. Keys known to a removed node
// are discarded.
type ticketKeys struct {
	Keys [][]byte `json:"keys"` // each has 32 bytes
}

// ticketKeySetName returns the name of a host's key set. A host with a residency rule has its own keys, and all other
// hosts share one set. A domain uses the set of one of its function's routes.
func ticketKeySetName(d *perigee.Desired, host string) string {
	if domain := d.ServedDomain(host); domain != nil {
		fn := d.Functions[domain.Function]
		if len(fn.Policy().Residency) == 0 {
			return perigee.AllHosts
		}
		if routes := fn.Routes(d.Domain); len(routes) > 0 {
			return routes[0].Host
		}
	}

	for fn := range d.At(host) {
		if len(fn.Policy().Residency) > 0 {
			return d.RouteHost(host)
		}
	}
	return perigee.AllHosts
}

// rotateTicketKeys creates or rotates the ticket keys that this issuer is responsible for. It returns the maximum delay
// until the next check.
func (s *Issuer) rotateTicketKeys(ctx context.Context, view *perigee.View, now time.Time) time.Duration {
	again := issuerCheckInterval
	seen := map[string]bool{}
	for host := range view.Desired.Hosts() {
		scope := ticketKeySetName(view.Desired, host)
		if seen[scope] || s.responsibleIssuer(view, scope) != s.self() {
			continue
		}
		seen[scope] = true

		name := perigee.WebName{Item: perigee.WebTickets, Name: scope}
		old := view.Desired.Web[name]
		isCurrent := old != nil && !keyKnownToExcludedNode(view, old) && now.Before(old.Created.Add(ticketKeyRotationInterval))
		triedRecently := now.Before(s.lastTicketKeyRotation[scope].Add(ticketRotationRetryDelay))
		if isCurrent || triedRecently {
			continue
		}

		s.lastTicketKeyRotation[scope] = now // lets the View catch up, and delays the retry after a failure
		if err := s.publishEncrypted(ctx, name, now.Add(ticketKeyLifetime), s.nextTicketKeys(view, old)); err != nil {
			s.log.Warn("failed to share session ticket keys", "host", scope, "err", err)
			again = ticketRotationRetryDelay
		}
	}
	return again
}

// nextTicketKeys returns a new key followed by the previous keys, which are omitted if they have leaked.
func (s *Issuer) nextTicketKeys(view *perigee.View, old *perigee.WebEntry) *ticketKeys {
	var keys ticketKeys
	if old != nil && !keyKnownToExcludedNode(view, old) {
		if ok, err := decryptEntry(s.cfg.Identity, old, &keys); !ok || err != nil {
			keys.Keys = nil
		}
	}
	fresh := make([]byte, 32)
	_, _ = rand.Read(fresh) // never fails
	keys.Keys = prependTicketKey(keys.Keys, fresh)
	return &keys
}

// prependTicketKey prepends a key and drops the oldest ones.
func prependTicketKey(keys [][]byte, fresh []byte) [][]byte {
	return append([][]byte{fresh}, keys[:min(len(keys), ticketKeysRetained-1)]...)
}

// Tickets holds the session ticket keys that this node can decrypt. A single goroutine calls Update when the View
// changes. ForHost is safe for concurrent use.
type Tickets struct {
	identity  *identity.Node
	view      func() *perigee.View
	log       *slog.Logger
	decrypted atomic.Pointer[map[string]decryptedTickets] // keyed by ticketKeySetName
}

type decryptedTickets struct {
	entry *perigee.WebEntry
	keys  [][32]byte
}

// NewTickets returns an empty key set.
func NewTickets(cfg Config) *Tickets {
	t := &Tickets{identity: cfg.Identity, view: cfg.Gossip.View, log: cfg.Logger}
	t.decrypted.Store(&map[string]decryptedTickets{})
	return t
}

// Update decrypts new keys and drops those that this node may no longer have.
func (t *Tickets) Update(d *perigee.Desired) {
	before, now := *t.decrypted.Load(), map[string]decryptedTickets{}
	for name, e := range d.Web {
		if name.Item != perigee.WebTickets {
			continue
		}
		if _, ok := placement.Terminates(d, name.Name, t.identity.Claims()); !ok {
			continue
		}
		if old, ok := before[name.Name]; ok && old.entry.Version == e.Version && old.entry.By == e.By {
			now[name.Name] = old
			continue
		}
		var sealed ticketKeys
		ok, err := decryptEntry(t.identity, e, &sealed)
		if err != nil {
			t.log.Warn("failed to decrypt session ticket keys", "host", name.Name, "err", err)
		}
		if !ok || err != nil || slices.ContainsFunc(sealed.Keys, func(k []byte) bool { return len(k) != 32 }) {
			continue
		}
		o := decryptedTickets{entry: e}
		for _, k := range sealed.Keys {
			o.keys = append(o.keys, [32]byte(k))
		}
		now[name.Name] = o
	}
	t.decrypted.Store(&now)
}

// ForHost returns the ticket keys for a function's host, newest first, or nil if this node has none.
func (t *Tickets) ForHost(host string) [][32]byte {
	d := t.view().Desired
	if !d.HasHost(host) {
		return nil
	}
	o, ok := (*t.decrypted.Load())[ticketKeySetName(d, host)]
	if !ok || !time.Now().Before(o.entry.Expires) {
		return nil
	}
	return o.keys
}
