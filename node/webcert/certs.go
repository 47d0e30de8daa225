package webcert

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/placement"
)

// Certs are the certificates of the View that are sealed to this node, opened. update is called when
// the View changes, by one goroutine; the rest is safe for concurrent use.
type Certs struct {
	identity *identity.Node
	view     func() *perigee.View
	log      *slog.Logger
	open     atomic.Pointer[map[perigee.WebName]*openCert]
}

type openCert struct {
	entry    *perigee.WebEntry
	cert     *tls.Certificate // nil = not for this node, or unusable
	imported bool             // a person imported it
}

// NewCerts returns certificates, none of which is open yet.
func NewCerts(cfg Config) *Certs {
	w := &Certs{identity: cfg.Identity, view: cfg.Gossip.View, log: cfg.Logger}
	w.open.Store(&map[perigee.WebName]*openCert{})
	return w
}

// Update opens what is new.
func (w *Certs) Update(all map[perigee.WebName]*perigee.WebEntry) {
	before := *w.open.Load()
	now := make(map[perigee.WebName]*openCert, len(all))
	for name, e := range all {
		if name.Item != perigee.WebCertificate {
			continue
		}
		if _, ok := placement.Terminates(w.view().Desired, name.Name, w.identity.Claims()); !ok {
			continue // it may have been sealed to this node before a residency excluded it
		}
		if old := before[name]; old != nil && old.entry.Version == e.Version && old.entry.By == e.By {
			now[name] = old
			continue
		}
		cert, imported, err := w.openCert(e)
		if err != nil {
			w.log.Warn("failed to decrypt a shared certificate", "host", name.Name, "err", err)
		}
		now[name] = &openCert{e, cert, imported}
	}
	w.open.Store(&now)
}

func (w *Certs) openCert(e *perigee.WebEntry) (cert *tls.Certificate, imported bool, err error) {
	var c acme.Certificate
	if ok, err := unseal(w.identity, e, &c); !ok || err != nil {
		return nil, false, err
	}
	cert, err = c.Parse(e.Name)
	return cert, c.From == "", err
}

// ForHost returns the shared certificate for a host, if there is one that this node can use.
func (w *Certs) ForHost(host string) *tls.Certificate {
	e := w.view().Desired.CertificateFor(host)
	if e == nil {
		return nil
	}
	o := (*w.open.Load())[e.WebName]
	if o == nil || o.cert == nil || !time.Now().Before(o.cert.Leaf.NotAfter) {
		return nil
	}
	return o.cert
}

// unseal opens an entry into v; ok is false if it is not sealed to this node.
func unseal(self *identity.Node, e *perigee.WebEntry, v any) (ok bool, err error) {
	env, err := identity.ParseEnvelope(e.Sealed)
	if err != nil {
		return false, err
	}
	if !env.SealedTo(self.Claims().ID) {
		return false, nil
	}
	b, err := self.Unseal(env, sealContext(self, e.WebName, e.Version))
	if err != nil {
		return false, err
	}
	return true, acme.Unpack(b, v)
}

func sealContext(self *identity.Node, name perigee.WebName, version uint64) identity.SealContext {
	return identity.SealContext{Cluster: self.Cluster(), Kind: "web-" + string(name.Item), Name: name.Name, Version: version}
}

// IsPublicHost reports whether a public CA could certify a host: special names (RFC 6761, RFC 6762, ICANN's
// .internal) and those without a dot are nobody's.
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

// Left returns the seconds until the first certificate ends.
func (w *Certs) Left(now time.Time) float64 {
	least := math.Inf(1)
	for name, o := range *w.open.Load() {
		if o.cert != nil && len(w.view().Desired.FunctionsAt(name.Name)) > 0 {
			least = min(least, o.cert.Leaf.NotAfter.Sub(now).Seconds())
		}
	}
	return least
}

// expiring is how close to its end a certificate is worth an alarm: its renewal has failed for long.
const expiring = 7 * 24 * time.Hour

// importedExpiring is the same for one that a person imported, and has to replace. A public CA would have done so before.
const importedExpiring = 3 * expiring

// Worries returns the shared certificates that end soon, or have ended, as lines for people.
func (w *Certs) Worries(now time.Time) (out []string) {
	for name, o := range *w.open.Load() {
		if len(w.view().Desired.FunctionsAt(name.Name)) == 0 {
			continue
		}
		if ids := strays(w.view(), o.entry); len(ids) > 0 {
			out = append(out, fmt.Sprintf("the private key for %s is known to %v, which may no longer hold it: import "+
				"a new certificate unless `perigee cert ls` shows that one is being ordered", name.Name, ids))
		}
		if o.cert == nil {
			continue
		}
		life := o.cert.Leaf.NotAfter.Sub(o.cert.Leaf.NotBefore)
		left := o.cert.Leaf.NotAfter.Sub(now)
		switch {
		case o.imported && left < min(importedExpiring, life/4):
			out = append(out, fmt.Sprintf("the imported certificate for %s expires in %v: import a new one with "+
				"`perigee cert import`", name.Name, left.Round(time.Hour)))
		case left < min(expiring, life/6):
			out = append(out, fmt.Sprintf("the certificate of %s expires in %v: see `perigee cert ls`", name.Name, left.Round(time.Hour)))
		}
	}
	return out
}
