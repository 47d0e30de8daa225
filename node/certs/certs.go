package certs

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// Certs holds the shared certificates that this node can decrypt. Update must be called when the View changes. All
// methods are safe for concurrent use.
type Certs struct {
	identity  *identity.Node
	view      func() *perigee.View
	log       *slog.Logger
	decrypted atomic.Pointer[map[perigee.WebName]*decryptedCert]

	domainKeysMu sync.RWMutex
	domainKeys   map[string]decryptedDomainKey // by host

	updating     sync.Mutex
	caughtUpWith atomic.Pointer[perigee.Desired] // the state for which ForHost has called Update

	checking    sync.Mutex           // guards faultySince
	faultySince map[string]time.Time // by host
}

type decryptedCert struct {
	entry    *perigee.WebEntry
	cert     *tls.Certificate // nil if invalid or not encrypted for this node
	imported bool             // imported by an operator
	distrust func() string    // see whyUntrusted

	exposedSince atomic.Pointer[time.Time] // when Worries first saw that an excluded node knows the key
}

// NewCerts returns an empty certificate set.
func NewCerts(cfg Config) *Certs {
	w := &Certs{identity: cfg.Identity, view: cfg.Gossip.View, log: cfg.Logger, domainKeys: map[string]decryptedDomainKey{}}
	w.decrypted.Store(&map[perigee.WebName]*decryptedCert{})
	return w
}

// Update decrypts new and changed certificates.
func (w *Certs) Update(all map[perigee.WebName]*perigee.WebEntry) {
	w.updating.Lock()
	defer w.updating.Unlock()
	w.caughtUpWith.Store(nil)

	before := *w.decrypted.Load()
	now := make(map[perigee.WebName]*decryptedCert, len(all))
	for name, e := range all {
		if name.Item != perigee.WebCertificate {
			continue
		}
		if _, ok := placement.Terminates(w.view().Desired, name.Name, w.identity.Claims()); !ok {
			continue // it may have been shared before a residency rule excluded this node
		}
		if old := before[name]; old != nil && old.entry.Version == e.Version && old.entry.By == e.By {
			now[name] = old
			continue
		}
		cert, from, err := w.decrypt(e)
		if err != nil {
			w.log.Warn("failed to decrypt a shared certificate", "host", name.Name, "err", err)
		}
		now[name] = &decryptedCert{
			entry:    e,
			cert:     cert,
			imported: from == "",
			distrust: sync.OnceValue(func() string { return whyUntrusted(cert, from) }),
		}
	}
	w.decrypted.Store(&now)
}

// decrypt returns a certificate and the directory URL of its CA, which is empty if it was imported.
func (w *Certs) decrypt(e *perigee.WebEntry) (cert *tls.Certificate, from string, err error) {
	var c acme.Certificate
	if ok, err := decryptEntry(w.identity, e, &c); !ok || err != nil {
		return nil, "", err
	}
	cert, err = c.Parse(e.Name)
	return cert, c.From, err
}

// ForHost returns the shared certificate for a host, if there is one that this node can use.
func (w *Certs) ForHost(host string) *tls.Certificate {
	d := w.view().Desired
	e := d.CertificateFor(host)

	// A route that has taken a domain over uses the domain's certificate until it has its own.
	if owner := d.Domains.Owner(host); owner != nil && (e == nil || e == owner.Certificate) {
		return w.forDomain(d, owner)
	}
	if e == nil {
		return nil
	}
	o := (*w.decrypted.Load())[e.WebName]

	// The View is ahead of Update for a moment, in which a host that leaves the wildcard would have no certificate.
	if (o == nil || o.cert == nil) && w.caughtUpWith.Load() != d {
		w.Update(d.Web)
		w.caughtUpWith.Store(d)
		o = (*w.decrypted.Load())[e.WebName]
	}

	if o == nil || o.cert == nil || !time.Now().Before(o.cert.Leaf.NotAfter) {
		return nil
	}
	return o.cert
}

// HasAll reports whether this node has each certificate that the issuers will share with it.
func (w *Certs) HasAll() bool {
	d := w.view().Desired
	for host := range d.Hosts() {
		e := d.CertificateFor(host)
		if e == nil || hasExpired(e) {
			continue
		}

		// The residency of another host can withhold a wildcard certificate.
		_, mayHoldKey := placement.Terminates(d, e.Name, w.identity.Claims())
		if mayHoldKey && w.ForHost(host) == nil {
			return false
		}
	}
	return w.hasAllDomainCerts(d)
}

// decryptEntry decrypts an entry into v. ok is false if the entry is not encrypted for this node.
func decryptEntry(self *identity.Node, e *perigee.WebEntry, v any) (ok bool, err error) {
	env, err := identity.ParseEnvelope(e.Sealed)
	if err != nil {
		return false, err
	}
	if !env.SealedTo(self.Claims().ID) {
		return false, nil
	}
	b, err := self.Unseal(env, encryptionContext(self, e.WebName, e.Version))
	if err != nil {
		return false, err
	}
	return true, acme.Unpack(b, v)
}

func encryptionContext(self *identity.Node, name perigee.WebName, version uint64) identity.SealContext {
	return identity.WebContext(self.Cluster(), name, version)
}

// IsPublicHost reports whether a public CA could issue a certificate for a host. This excludes single-label names and
// special-use domains (RFC 6761, RFC 6762 and .internal).
func IsPublicHost(host string) bool {
	at := strings.LastIndexByte(host, '.')
	if at < 0 {
		return false
	}
	switch host[at+1:] {
	case "localhost", "local", "internal", "invalid", "test", "onion", "arpa":
		return false
	}
	return true
}

// isPresented reports whether any host uses the certificate with this name. The hosts below a wildcard may all have
// their own.
func isPresented(d *perigee.Desired, name string) bool {
	if !manifest.IsWildcard(name) {
		return len(d.FunctionsAt(name)) > 0
	}

	for host := range d.Hosts() {
		if manifest.CertificateName(d, host) == name {
			return true
		}
	}
	return false
}

// Left returns the seconds until the first certificate expires.
func (w *Certs) Left(now time.Time) float64 {
	least := math.Inf(1)
	for name, o := range *w.decrypted.Load() {
		if o.cert != nil && isPresented(w.view().Desired, name.Name) {
			least = min(least, o.cert.Leaf.NotAfter.Sub(now).Seconds())
		}
	}
	return least
}

// expiryWarningThreshold is the remaining lifetime that triggers a warning. By then, renewal has been failing for a long time.
const expiryWarningThreshold = 7 * 24 * time.Hour

// importedExpiryWarningThreshold is the warning threshold for imported certificates, which must be replaced manually. A configured
// public CA would already have replaced them.
const importedExpiryWarningThreshold = 3 * expiryWarningThreshold

// Worries returns warnings about shared certificates that are expiring, expired or known to an excluded node.
func (w *Certs) Worries(now time.Time) (out []string) {
	for name, o := range *w.decrypted.Load() {
		if !isPresented(w.view().Desired, name.Name) {
			continue
		}
		if ids := noLongerAllowedRecipients(w.view(), o.entry); len(ids) > 0 && !o.awaitsRotation(now) {
			out = append(out, fmt.Sprintf("the private key for %s is known to %v, which may no longer hold it: import "+
				"a new certificate unless `perigee cert ls` shows that one is being ordered", name.Name, ids))
		}
		if o.cert == nil {
			continue
		}
		life := o.cert.Leaf.NotAfter.Sub(o.cert.Leaf.NotBefore)
		left := o.cert.Leaf.NotAfter.Sub(now)
		switch {
		case o.imported && left < min(importedExpiryWarningThreshold, life/4):
			out = append(out, fmt.Sprintf("the imported certificate for %s expires in %v: import a new one with "+
				"`perigee cert import`", name.Name, left.Round(time.Hour)))
		case left < min(expiryWarningThreshold, life/6):
			out = append(out, fmt.Sprintf("the certificate of %s expires in %v: see `perigee cert ls`", name.Name, left.Round(time.Hour)))
		}
	}
	return out
}

// awaitsRotation notes that an excluded node knows the key, and reports whether an issuer is probably about to replace
// it. That follows every removal of a node, and needs no attention.
func (c *decryptedCert) awaitsRotation(now time.Time) bool {
	c.exposedSince.CompareAndSwap(nil, &now)
	return !c.imported && now.Sub(*c.exposedSince.Load()) < certArrivalTime
}
