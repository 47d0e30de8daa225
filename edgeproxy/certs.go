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
	"github.com/perigee-edge/perigee/internal/manifest"
)

const (
	maxCachedCerts         = 10_000          // maximum number of certificates kept in memory
	certIssueTimeout       = 8 * time.Second // timeout for the cluster CA to sign; the handshake itself times out after headerTimeout
	certCleanupInterval    = 24 * time.Hour  // how often expired certificates are deleted
	residencyCheckInterval = 2 * time.Second // how soon keys are deleted after a policy excludes this node
	certIssueRetryDelay    = time.Second     // delay after a failed issuance, because clients retry immediately
	maxHostsInIssueBackoff = 1000            // maximum number of hosts tracked for issuance backoff; further hosts get none
	challengeLookupRate    = 50              // ACME challenge lookups per second
	domainChallengeRate    = 200             // the same for customers' domains
	challengeLookupBurst   = 200
)

// certManager manages this node's web certificates. A certificate is issued at the first handshake for a host in
// the View, stored on disk, and renewed during a handshake in the last third of its lifetime.
//
// certmagic could issue certificates on demand, but it shares the result with every caller in the process that waits
// for the same name, and nodes in one process may belong to different clusters. We therefore obtain a host's first
// certificate here and put it in certmagic's cache.
type certManager struct {
	cfg             *Config
	mayTerminateTLS func(host string) bool // reports whether this node may terminate TLS for host
	log             *slog.Logger
	store           *certStorage

	ctx                 context.Context // the context of Run, set by start; used for certmagic's handshakes
	cache               *certmagic.Cache
	certmagicConfig     *certmagic.Config
	firstIssuanceByHost singleflight.Group // deduplicates the first issuance for each host
	challengeLimiter    *rate.Limiter      // limits ACME challenge lookups
	domainLimiter       *rate.Limiter      // the same for customers' domains, which must not hinder routes

	defaultHostCache atomic.Pointer[cachedDefaultHost]
	wildcardCerts    sync.Map // *tls.Certificate by wildcard route

	mu           sync.Mutex           // guards backoffUntil
	backoffUntil map[string]time.Time // earliest retry for each host whose issuance failed
}

var errIssueBackoff = errors.New("certificate issuance failed recently; waiting before the next attempt")

func newCertManager(cfg *Config, mine func(host string) bool) *certManager {
	return &certManager{
		cfg:              cfg,
		mayTerminateTLS:  mine,
		log:              cfg.Logger,
		store:            newCertStorage(cfg.CertDir),
		challengeLimiter: rate.NewLimiter(challengeLookupRate, challengeLookupBurst),
		domainLimiter:    rate.NewLimiter(domainChallengeRate, challengeLookupBurst),
		backoffUntil:     map[string]time.Time{},
	}
}

// start starts certmagic's cache. The caller must call stop.
func (c *certManager) start(ctx context.Context) {
	c.ctx = ctx
	c.cache = certmagic.NewCache(certmagic.CacheOptions{
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return c.certmagicConfig, nil },
		Capacity:         maxCachedCerts,
		Logger:           zap.NewNop(),
	})
	c.certmagicConfig = certmagic.New(c.cache, certmagic.Config{
		OnDemand:            &certmagic.OnDemandConfig{DecisionFunc: c.checkIssuanceAllowed},
		Issuers:             []certmagic.Issuer{c},
		Storage:             c.store,
		DisableStorageCheck: true,
		DisableARI:          true,
		OCSP:                certmagic.OCSPConfig{DisableStapling: true},
		Logger:              zap.NewNop(), // this package logs the relevant events
	})
}

func (c *certManager) stop() { c.cache.Stop() }

// deleteExpired deletes expired certificates once a day until ctx ends.
func (c *certManager) deleteExpired(ctx context.Context) error {
	tick := time.NewTicker(certCleanupInterval)
	defer tick.Stop()
	for {
		err := certmagic.CleanStorage(ctx, cleanupStorage{c.store}, certmagic.CleanStorageOptions{
			ExpiredCerts:           true,
			ExpiredCertGracePeriod: certCleanupInterval,
			Interval:               certCleanupInterval,
			Logger:                 zap.NewNop(),
		})
		if err != nil && ctx.Err() == nil {
			c.log.Warn("cannot delete expired certificates", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// getCertificate implements tls.Config.GetCertificate. It first rejects unknown hosts, and hosts whose TLS this
// node may not terminate, with an unrecognized_name alert.
func (c *certManager) getCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := canonicalHost(hello.ServerName)
	if name == "" {
		name = c.defaultHost()
		named := *hello
		named.ServerName = name
		hello = &named
	}

	// crypto/tls sends that alert when it gets neither a certificate nor an error.
	if d := c.cfg.View().Desired; !d.HasHost(name) {
		c.cfg.Metrics.certRequests.WithLabelValues("unknown-host").Inc()
		return c.domainCheckCert(hello, d, name)
	}
	if !c.mayTerminateTLS(name) {
		c.cfg.Metrics.certRequests.WithLabelValues("outside").Inc()
		return nil, nil
	}

	if len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == acme.Protocol {
		return c.alpnChallengeCert(hello, name)
	}

	// A certificate that the whole cluster shares comes first. Without one, the cluster's own CA issues one below.
	if c.cfg.Shared != nil {
		if cert := c.cfg.Shared(name); cert != nil {
			return cert, nil
		}
	}

	// The key of a wildcard certificate is subject to the residencies of all its hosts, so a node may be allowed the
	// host but not the key.
	// QUIC cannot be passed through. Without a certificate, the client falls back to TCP, which can.
	desired := c.cfg.View().Desired
	if !c.mayTerminateTLS(manifest.CertificateName(desired, name)) {
		c.cfg.Metrics.certRequests.WithLabelValues("outside").Inc()
		return nil, nil
	}

	name = desired.SubjectFor(name)
	if c.inIssueBackoff(name, time.Now()) {
		return nil, errIssueBackoff
	}
	cert, err := c.getOrIssue(name, hello)
	if err != nil {
		c.startIssueBackoff(name, time.Now())
		c.log.Warn("cannot get a TLS certificate", "host", name, "err", err)
		return nil, err
	}
	return cert, nil
}

// cachedDefaultHost is the host whose certificate is served to clients without SNI, such as health checks and old
// clients.
type cachedDefaultHost struct {
	desired *perigee.Desired
	name    string // empty if no host qualifies
}

// defaultHost returns the host for clients without SNI: the configured one, or else the first in alphabetical order.
// nginx and Envoy have a similar default.
func (c *certManager) defaultHost() string {
	d := c.cfg.View().Desired
	if last := c.defaultHostCache.Load(); last != nil && last.desired == d {
		return last.name
	}
	name := c.cfg.DefaultHost
	mayHoldKey := func(host string) bool { return c.mayTerminateTLS(manifest.CertificateName(d, host)) }
	if !d.HasHost(name) || !mayHoldKey(name) {
		name = ""
		for host := range d.Hosts() {
			if (name == "" || host < name) && mayHoldKey(host) {
				name = host
			}
		}
	}
	c.defaultHostCache.Store(&cachedDefaultHost{d, name})
	return name
}

// canCoalesceConnection reports whether a connection opened for one host may carry requests for another. Browsers
// assume that it may if the certificate covers both (RFC 9113, section 9.1.1). A connection without SNI may carry
// requests for any host.
func (c *certManager) canCoalesceConnection(opened, host string) bool {
	if opened == "" || opened == host {
		return true
	}
	if c == nil || c.cfg.Shared == nil {
		return false
	}
	cert := c.cfg.Shared(opened)
	return cert != nil && cert.Leaf != nil && cert.Leaf.VerifyHostname(host) == nil
}

// alpnChallengeCert responds to a tls-alpn-01 challenge. Another node may have placed the order.
func (c *certManager) alpnChallengeCert(hello *tls.ClientHelloInfo, name string) (*tls.Certificate, error) {
	for _, ch := range c.pendingChallenges(hello.Context(), name) {
		if ch.Type == acme.TypeTLS {
			return ch.HandshakeCert()
		}
	}
	return nil, nil
}

// domainCheckCert returns a self-signed certificate while an issuer checks a claimed host, and otherwise nil. A CDN may pass
// that check on by HTTPS.
func (c *certManager) domainCheckCert(hello *tls.ClientHelloInfo, d *perigee.Desired, name string) (*tls.Certificate, error) {
	if len(d.Domains.Claims(name)) == 0 {
		return nil, nil
	}
	for _, ch := range c.pendingChallenges(hello.Context(), name) {
		if ch.Type == acme.TypeHTTP {
			return ch.HandshakeCert()
		}
	}
	return nil, nil
}

// pendingChallenges returns the pending ACME challenges for a host. It is rate limited because any client can
// trigger it.
func (c *certManager) pendingChallenges(ctx context.Context, host string) []acme.Challenge {
	limiter := c.challengeLimiter
	if !c.cfg.View().Desired.HasRoute(host) {
		limiter = c.domainLimiter
	}
	if c.cfg.Challenges == nil || !limiter.Allow() {
		return nil
	}
	return c.cfg.Challenges(ctx, host)
}

func (c *certManager) getOrIssue(name string, hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	// Do not use the handshake's context, because other handshakes may wait for the same certificate.
	ctx, cancel := context.WithTimeout(c.ctx, certIssueTimeout)
	defer cancel()
	if manifest.IsWildcard(name) {
		return c.wildcardCert(ctx, name)
	}
	if !c.isCached(name) {
		if _, err, _ := c.firstIssuanceByHost.Do(name, func() (any, error) { return nil, c.loadOrIssue(ctx, name) }); err != nil {
			return nil, err
		}
	}
	return c.certmagicConfig.GetCertificateWithContext(ctx, hello)
}

func (c *certManager) isCached(name string) bool {
	return len(c.cache.AllMatchingCertificates(name)) > 0
}

// loadOrIssue loads a host's certificate into the cache, from disk or else from the CA. An unreadable certificate is
// reissued.
func (c *certManager) loadOrIssue(ctx context.Context, name string) error {
	if c.isCached(name) {
		return nil
	}
	if err := c.certmagicConfig.ObtainCertSync(ctx, name); err != nil { // does nothing if the certificate is already on disk
		return err
	}
	_, err := c.certmagicConfig.CacheManagedCertificate(ctx, name)
	if err == nil || ctx.Err() != nil {
		return err
	}
	c.log.Warn("web certificate on disk is unusable, requesting a new one", "host", name, "err", err)
	if err := c.store.Delete(ctx, certmagic.StorageKeys.CertsSitePrefix(c.IssuerKey(), name)); err != nil {
		return err
	}
	if err := c.certmagicConfig.ObtainCertSync(ctx, name); err != nil {
		return err
	}
	_, err = c.certmagicConfig.CacheManagedCertificate(ctx, name)
	return err
}

// deleteExcludedKeysLoop deletes the keys of hosts whose TLS this node may no longer terminate, within seconds of a policy
// change. It runs until ctx is canceled.
func (c *certManager) deleteExcludedKeysLoop(ctx context.Context) error {
	tick := time.NewTicker(residencyCheckInterval)
	defer tick.Stop()
	var seen *perigee.Desired
	for {
		if now := c.cfg.View().Desired; now != seen {
			seen = now
			c.dropUnusableCerts(ctx)
			c.dropUnusableWildcardCerts()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (c *certManager) dropUnusableCerts(ctx context.Context) {
	sites, err := c.store.List(ctx, certmagic.StorageKeys.CertsPrefix(c.IssuerKey()), false)
	if err != nil {
		return // no certificates are stored
	}
	for _, site := range sites {
		host := path.Base(site)
		if c.checkIssuanceAllowed(ctx, host) == nil {
			continue
		}

		// certmagic evicts nothing until its cache is full. The files of a removed host stay until they expire.
		c.cache.RemoveManaged([]certmagic.SubjectIssuer{{Subject: host}})
		if c.mayTerminateTLS(host) {
			continue
		}
		if err := c.store.Delete(ctx, site); err != nil {
			c.log.Warn("cannot delete the web certificate of a host whose residency excludes this node", "host", host, "err", err)
			continue
		}
		c.log.Info("web certificate deleted: the host's residency excludes this node", "host", host)
	}
}

// inIssueBackoff reports whether issuance for a host failed recently. The backoff protects the CA from clients that
// retry immediately.
func (c *certManager) inIssueBackoff(name string, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Before(c.backoffUntil[name])
}

func (c *certManager) startIssueBackoff(name string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.backoffUntil) >= maxHostsInIssueBackoff {
		maps.DeleteFunc(c.backoffUntil, func(_ string, until time.Time) bool { return !now.Before(until) })
	}
	if len(c.backoffUntil) < maxHostsInIssueBackoff {
		c.backoffUntil[name] = now.Add(certIssueRetryDelay)
	}
}

// checkIssuanceAllowed is called by certmagic before it loads, obtains or renews a certificate.
func (c *certManager) checkIssuanceAllowed(_ context.Context, host string) error {
	if !c.cfg.View().Desired.NeedsCertificate(host) {
		return fmt.Errorf("no function is routed at %s", host)
	}
	if !c.mayTerminateTLS(host) {
		return fmt.Errorf("the residency of %s excludes this node", host)
	}
	return nil
}
