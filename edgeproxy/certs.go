package edgeproxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/caddyserver/certmagic"
	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
)

const (
	maxCached              = 10_000          // certificates in memory
	issueTimeout           = 8 * time.Second // for the cluster CA to sign; the handshake itself times out after headerTimeout
	cleanupInterval        = 24 * time.Hour  // how often expired certificates are deleted
	residencyCheckInterval = 2 * time.Second // how soon keys are deleted after a policy excludes this node
	issueBackoff           = time.Second     // delay after a failed issuance, because clients retry immediately
	maxBackoffHosts        = 1000            // further hosts are retried without backoff
	askRate                = 50              // ACME challenge lookups per second
	askBurst               = 200
)

// certs manages this node's web certificates. A certificate is issued at the first handshake for a host in the View,
// stored on disk, and renewed during a handshake in the last third of its lifetime.
//
// certmagic could issue certificates on demand, but it shares the result with every caller in the process that waits
// for the same name, and nodes in one process may belong to different clusters. We therefore obtain a host's first
// certificate here and put it in certmagic's cache.
type certs struct {
	cfg          *Config
	mayTerminate func(host string) bool // reports whether this node may terminate TLS for host
	log          *slog.Logger
	store        *certStorage

	ctx   context.Context // the context of Run, set by start; used for certmagic's handshakes
	cache *certmagic.Cache
	magic *certmagic.Config
	first singleflight.Group // deduplicates the first issuance for each host
	asks  *rate.Limiter      // limits ACME challenge lookups

	nameless atomic.Pointer[defaultHost]

	mu           sync.Mutex           // guards backoffUntil
	backoffUntil map[string]time.Time // earliest retry for each host whose issuance failed
}

var errIssueBackoff = errors.New("certificate issuance failed recently; waiting before the next attempt")

func newCerts(cfg *Config, mine func(host string) bool) *certs {
	return &certs{cfg: cfg, mayTerminate: mine, log: cfg.Logger, store: newCertStorage(cfg.CertDir), asks: rate.NewLimiter(askRate, askBurst), backoffUntil: map[string]time.Time{}}
}

// start starts certmagic's cache. The caller must call stop.
func (c *certs) start(ctx context.Context) {
	c.ctx = ctx
	c.cache = certmagic.NewCache(certmagic.CacheOptions{
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return c.magic, nil },
		Capacity:         maxCached,
		Logger:           zap.NewNop(),
	})
	c.magic = certmagic.New(c.cache, certmagic.Config{
		OnDemand:            &certmagic.OnDemandConfig{DecisionFunc: c.allow},
		Issuers:             []certmagic.Issuer{c},
		Storage:             c.store,
		DisableStorageCheck: true,
		DisableARI:          true,
		OCSP:                certmagic.OCSPConfig{DisableStapling: true},
		Logger:              zap.NewNop(), // this package logs the relevant events
	})
}

func (c *certs) stop() { c.cache.Stop() }

// deleteExpired deletes expired certificates once a day until ctx ends.
func (c *certs) deleteExpired(ctx context.Context) error {
	tick := time.NewTicker(cleanupInterval)
	defer tick.Stop()
	for {
		err := certmagic.CleanStorage(ctx, cleanupStorage{c.store}, certmagic.CleanStorageOptions{
			ExpiredCerts: true, ExpiredCertGracePeriod: cleanupInterval, Interval: cleanupInterval, Logger: zap.NewNop(),
		})
		if err != nil && ctx.Err() == nil {
			c.log.Warn("delete expired certificates", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// get implements tls.Config.GetCertificate. It first rejects unknown hosts, and hosts whose TLS this node may not
// terminate, with an unrecognized_name alert.
func (c *certs) get(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := canonicalHost(hello.ServerName)
	if name == "" {
		name = c.defaultHost()
		named := *hello
		named.ServerName = name
		hello = &named
	}
	if !c.cfg.View().Desired.HasHost(name) {
		c.cfg.Metrics.certs.WithLabelValues("unknown-host").Inc()
		return nil, nil
	}
	if !c.mayTerminate(name) {
		c.cfg.Metrics.certs.WithLabelValues("outside").Inc()
		return nil, nil
	}
	if len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == acme.Protocol {
		return c.challenge(hello, name)
	}
	if c.cfg.Shared != nil {
		if cert := c.cfg.Shared(name); cert != nil {
			return cert, nil
		}
	}
	if c.inBackoff(name, time.Now()) {
		return nil, errIssueBackoff
	}
	cert, err := c.find(name, hello)
	if err != nil {
		c.startBackoff(name, time.Now())
		c.log.Warn("no certificate", "host", name, "err", err)
		return nil, err
	}
	return cert, nil
}

// defaultHost is the host whose certificate is served to clients without SNI, such as health checks and old clients.
type defaultHost struct {
	of   *perigee.Desired
	name string // empty if no host qualifies
}

// defaultHost returns the host for clients without SNI: the configured one, or else the first in alphabetical order.
// nginx and Envoy have a similar default.
func (c *certs) defaultHost() string {
	d := c.cfg.View().Desired
	if last := c.nameless.Load(); last != nil && last.of == d {
		return last.name
	}
	name := c.cfg.DefaultHost
	if !d.HasHost(name) || !c.mayTerminate(name) {
		name = ""
		for host := range d.Hosts() {
			if (name == "" || host < name) && c.mayTerminate(host) {
				name = host
			}
		}
	}
	c.nameless.Store(&defaultHost{d, name})
	return name
}

// canCoalesce reports whether a connection opened for one host may carry requests for another. Browsers assume that it
// may if the certificate covers both (RFC 9113, section 9.1.1). A connection without SNI may carry requests for any
// host.
func (c *certs) canCoalesce(opened, host string) bool {
	if opened == "" || opened == host {
		return true
	}
	if c == nil || c.cfg.Shared == nil {
		return false
	}
	cert := c.cfg.Shared(opened)
	return cert != nil && cert.Leaf != nil && cert.Leaf.VerifyHostname(host) == nil
}

// challenge responds to a tls-alpn-01 challenge. Another node may have placed the order.
func (c *certs) challenge(hello *tls.ClientHelloInfo, name string) (*tls.Certificate, error) {
	for _, ch := range c.challenges(hello.Context(), name) {
		if ch.Type == acme.TypeTLS {
			return ch.HandshakeCert()
		}
	}
	return nil, nil
}

// challenges returns the pending ACME challenges for a host. It is rate limited because any client can trigger it.
func (c *certs) challenges(ctx context.Context, host string) []acme.Challenge {
	if c.cfg.Challenges == nil || !c.asks.Allow() {
		return nil
	}
	return c.cfg.Challenges(ctx, host)
}

func (c *certs) find(name string, hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	// Do not use the handshake's context, because other handshakes may wait for the same certificate.
	ctx, cancel := context.WithTimeout(c.ctx, issueTimeout)
	defer cancel()
	if !c.cached(name) {
		if _, err, _ := c.first.Do(name, func() (any, error) { return nil, c.obtain(ctx, name) }); err != nil {
			return nil, err
		}
	}
	return c.magic.GetCertificateWithContext(ctx, hello)
}

func (c *certs) cached(name string) bool { return len(c.cache.AllMatchingCertificates(name)) > 0 }

// obtain loads a host's certificate into the cache, from disk or else from the CA. An unreadable certificate is
// reissued.
func (c *certs) obtain(ctx context.Context, name string) error {
	if c.cached(name) {
		return nil
	}
	if err := c.magic.ObtainCertSync(ctx, name); err != nil { // does nothing if it is on disk
		return err
	}
	_, err := c.magic.CacheManagedCertificate(ctx, name)
	if err == nil || ctx.Err() != nil {
		return err
	}
	c.log.Warn("web certificate on disk is unusable, getting another", "host", name, "err", err)
	if err := c.store.Delete(ctx, certmagic.StorageKeys.CertsSitePrefix(c.IssuerKey(), name)); err != nil {
		return err
	}
	if err := c.magic.ObtainCertSync(ctx, name); err != nil {
		return err
	}
	_, err = c.magic.CacheManagedCertificate(ctx, name)
	return err
}

// enforceResidency deletes the keys of hosts whose TLS this node may no longer terminate, within seconds of a policy
// change. It runs until ctx is canceled.
func (c *certs) enforceResidency(ctx context.Context) error {
	tick := time.NewTicker(residencyCheckInterval)
	defer tick.Stop()
	var seen *perigee.Desired
	for {
		if now := c.cfg.View().Desired; now != seen {
			seen = now
			c.deleteExcluded(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (c *certs) deleteExcluded(ctx context.Context) {
	sites, err := c.store.List(ctx, certmagic.StorageKeys.CertsPrefix(c.IssuerKey()), false)
	if err != nil {
		return // no certificates are stored
	}
	for _, site := range sites {
		host := path.Base(site)
		if c.mayTerminate(host) {
			continue
		}
		c.cache.RemoveManaged([]certmagic.SubjectIssuer{{Subject: host}})
		if err := c.store.Delete(ctx, site); err != nil {
			c.log.Warn("cannot delete the web certificate of a host whose residency excludes this node", "host", host, "err", err)
			continue
		}
		c.log.Info("web certificate deleted: the host's residency excludes this node", "host", host)
	}
}

// inBackoff reports whether issuance for a host failed recently. The backoff protects the CA from clients that retry
// immediately.
func (c *certs) inBackoff(name string, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Before(c.backoffUntil[name])
}

func (c *certs) startBackoff(name string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.backoffUntil) >= maxBackoffHosts {
		maps.DeleteFunc(c.backoffUntil, func(_ string, until time.Time) bool { return !now.Before(until) })
	}
	if len(c.backoffUntil) < maxBackoffHosts {
		c.backoffUntil[name] = now.Add(issueBackoff)
	}
}

// allow is called by certmagic before it loads, obtains or renews a certificate.
func (c *certs) allow(_ context.Context, host string) error {
	if !c.cfg.View().Desired.HasHost(host) {
		return fmt.Errorf("no function is routed at %s", host)
	}
	if !c.mayTerminate(host) {
		return fmt.Errorf("the residency of %s excludes this node", host)
	}
	return nil
}
