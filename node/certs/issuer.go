package certs

import (
	"context"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// Issuer orders certificates from a public CA and encrypts them for the nodes that serve their hosts. Rendezvous
// hashing assigns each name to one running issuer. Only the hosts of deployed functions are ordered, so clients cannot
// trigger orders. During a partition, each side may order its own certificate.
//
// Orders use acmez (edgeproxy/acme), because certmagic needs storage with locks and the cluster's storage is eventually
// consistent. When a node may no longer have a private key, a new certificate is ordered, since re-encrypting the old
// key would not take it away from that node.
type Issuer struct {
	cfg                        Config
	log                        *slog.Logger
	acmeClient                 atomic.Pointer[acme.Client] // nil if no CA is known; existing certificates are still shared
	previousClient             atomic.Pointer[acme.Client] // orders that began before the settings changed still use it
	ownSettings                *acme.Config                // from this node's node.toml; nil if it has none
	directoryDeclared          atomic.Bool                 // this process has seen its own CA as the cluster's
	resolve                    func(ctx context.Context, host string) (freshdns.Answer, error)
	rejectedACMEAccountVersion atomic.Uint64 // account version that the CA no longer recognizes; 0 = none

	limitedDirectory string // the URL of Let's Encrypt's directory, except in tests

	domains *domainIssuer

	// Used only by the goroutine that calls Run:
	settingsCheckedFor        *perigee.Desired
	settingsUnshared          bool                 // this node's own settings have changed
	lastDecryptedAccount      *perigee.WebEntry    // the most recently decrypted account
	accountKeyRotationPending bool                 // lastDecryptedAccount has an unfinished key rotation
	accountMissingSince       time.Time            // since when a required account has been missing
	lastTicketKeyRotation     map[string]time.Time // time of the last session ticket key rotation, keyed by ticketKeySetName

	orderSemaphore  chan struct{} // semaphore for concurrent orders
	lookupSemaphore chan struct{}
	wg              sync.WaitGroup
	wake            chan struct{} // triggers an immediate check

	mu            sync.Mutex // guards the fields below and the values of orders
	orders        map[string]*certOrder
	caFailure     caFailure
	accountOrders []time.Time // this issuer's orders within accountOrderWindow
}

const (
	issuerCheckInterval           = 10 * time.Second // interval between checks for due work
	issuerStartupDelay            = 2 * time.Second  // gives gossip time to discover the other nodes
	clockCheckTimeout             = time.Minute      // maximum wait for clock offset measurements
	orderTimeout                  = 10 * time.Minute // timeout per order, including challenges and five minutes for the CA to sign
	maxOrderQueueTime             = 2 * time.Minute  // the part of orderTimeout that an order may wait for orderSemaphore
	maxConcurrentOrders           = 4
	maxOrdersPerDay               = 10 // certificates per name in orderLimitWindow, which stops a renewal loop
	orderLimitWindow              = 24 * time.Hour
	busyRetryDelay                = time.Second
	accountCreationDelayPerIssuer = 3 * time.Second // delay before the next issuer in line tries to create the account
	initialOrderBackoff           = 30 * time.Second
	maxOrderBackoff               = 2 * time.Hour
	issuerQueryTimeout            = time.Second      // timeout for querying another issuer
	certSpreadTime                = 30 * time.Second // how long other issuers wait for a new certificate to reach them
)

// NewIssuer returns an Issuer. client is nil if this node has no CA configured.
func NewIssuer(cfg Config, client *acme.Client) *Issuer {
	s := &Issuer{
		cfg:                   cfg,
		log:                   cfg.Logger,
		resolve:               resolvePublicHost,
		limitedDirectory:      letsEncryptDirectory,
		orders:                map[string]*certOrder{},
		lastTicketKeyRotation: map[string]time.Time{},
		orderSemaphore:        make(chan struct{}, maxConcurrentOrders),
		lookupSemaphore:       make(chan struct{}, maxConcurrentLookups),
		wake:                  make(chan struct{}, 1),
	}
	s.domains = newDomainIssuer(s, cfg)
	if client != nil {
		settings := client.Config()
		s.ownSettings = &settings
		s.acmeClient.Store(client)
	}
	return s
}

func (s *Issuer) self() perigee.NodeID { return s.cfg.Identity.Claims().ID }

// Run orders and distributes certificates until ctx is canceled.
func (s *Issuer) Run(ctx context.Context) error {
	if !s.cfg.Identity.Claims().HasRole(perigee.RoleIssuer) {
		<-ctx.Done()
		return nil
	}
	defer s.wg.Wait()
	backoff.Sleep(ctx, issuerStartupDelay)
	s.awaitClockCheck(ctx)
	if !s.cfg.Drill {
		s.reconcileACMESettings(s.cfg.Gossip.View()) // domains need to know the CA
		s.wg.Go(func() { s.domains.run(ctx) })
	}

	changed := s.cfg.Gossip.Watch(ctx)
	tick := time.NewTicker(issuerCheckInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		again := s.startDueOrdersAndRotations(ctx, time.Now())
		timer := time.NewTimer(again)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-tick.C:
		case <-s.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
	return nil
}

// awaitClockCheck waits up to a minute for this node's clock to be compared with its peers. A wrong clock would make valid
// certificates look expired.
func (s *Issuer) awaitClockCheck(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, clockCheckTimeout)
	defer cancel()
	for ctx.Err() == nil && !s.cfg.Gossip.ClockKnown() {
		backoff.Sleep(ctx, 100*time.Millisecond)
	}
}

// startDueOrdersAndRotations starts all work that is due and returns the maximum delay until the next check.
func (s *Issuer) startDueOrdersAndRotations(ctx context.Context, now time.Time) time.Duration {
	again := issuerCheckInterval
	view := s.cfg.Gossip.View()
	s.reconcileACMESettings(view)

	begin := func(name string, e *perigee.WebEntry, f func(ctx context.Context, o *certOrder) error) {
		s.mu.Lock()
		o := s.orders[name]
		if o == nil {
			o = &certOrder{}
			s.orders[name] = o
		}
		if e != nil && keyKnownToExcludedNode(view, e) { // a node that was removed or excluded knows the key, so it is replaced early
			o.certVersion = 0 // discard the cached renewal time
		}

		wait := s.claimIfDueLocked(o, e, now)
		s.mu.Unlock()

		if wait > 0 {
			again = min(again, wait)
			return
		}
		s.wg.Go(func() { s.runOrderAttempt(ctx, name, o, f) })
	}

	// Work on the ACME account is tracked like an order, under the CA's URL. Issuers take turns to create a missing account.
	names := s.namesNeedingCerts(view)
	needsAccount := len(names) > 0 || (view.Desired.Domains != nil && s.acmeClient.Load() != nil)
	switch {
	case s.accountKeyExposedOrHalfRotated(view):
		begin(s.acmeDirectoryURL(), nil, func(ctx context.Context, _ *certOrder) error { return s.rotateAccountKey(ctx) })
	case s.settingsUnshared && s.hasAccount(view):
		begin(s.acmeDirectoryURL(), nil, func(ctx context.Context, _ *certOrder) error { return s.shareOwnSettings(ctx) })
	case !needsAccount || s.hasAccount(view):
		s.accountMissingSince = time.Time{}
	case s.accountMissingSince.IsZero():
		s.accountMissingSince, again = now, 0

	// The issuers ahead in line may have no CA configured, so each one tries after its own delay.
	case now.Sub(s.accountMissingSince) >= time.Duration(s.indexAmongIssuers(view))*accountCreationDelayPerIssuer:
		begin(s.acmeDirectoryURL(), nil, func(ctx context.Context, _ *certOrder) error { return s.registerAccount(ctx) })
	default:
		again = accountCreationDelayPerIssuer
	}

	inCharge := map[string]bool{}
	for _, name := range names {
		if !s.isInCharge(view, name) { // neither assigned to this issuer, nor taken over from one that cannot reach the CA
			continue
		}
		e := view.Desired.Web[perigee.WebName{Item: perigee.WebCertificate, Name: name}]
		begin(name, e, func(ctx context.Context, o *certOrder) error { return s.orderIfDue(ctx, name, o, e) })
		s.watchDNS(ctx, name, now) // after a failed validation, looks for a change of the name's records
		inCharge[name] = true
	}
	s.forgetOrders(inCharge, now)

	again = min(again, s.rotateTicketKeys(ctx, view, time.Now()))
	s.reencryptForNewNodes(ctx, view)
	return max(again, 50*time.Millisecond)
}

// forgetOrders drops the state of the names that this issuer no longer orders, whose errors would hide the real state.
func (s *Issuer) forgetOrders(inCharge map[string]bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.orders, func(name string, o *certOrder) bool {
		isActive := o.Running || now.Before(o.takenOverUntil) || now.Sub(o.publishedAt) < certSpreadTime
		return !inCharge[name] && name != s.acmeDirectoryURL() && !isActive
	})
}

// checkSoon makes Run look for due work without delay.
func (s *Issuer) checkSoon() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// availableIssuers returns the running issuers whose clocks are correct. An issuer with a wrong clock would renew valid
// certificates, and peers would reject its records.
func availableIssuers(view *perigee.View) (ids []perigee.NodeID) {
	for id, p := range view.Observed.Nodes {
		up := p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect
		clockIsRight := time.Duration(p.ClockOff).Abs() <= gossip.MaxClockOff
		isAvailable := up && clockIsRight && !p.Draining && !feature.Predates(p, feature.Base)
		if isAvailable && p.HasRole(perigee.RoleIssuer) && !view.Desired.Revoked[id] {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// responsibleIssuer returns the issuer assigned to a name, or "" if no eligible one is up. An issuer holds the private key,
// so it must be inside the residency of the functions served at that name.
func (s *Issuer) responsibleIssuer(view *perigee.View, name string) perigee.NodeID {
	return chooseIssuer(view, name, availableIssuers(view))
}

// chooseIssuer chooses the issuer for a name from the given candidates.
func chooseIssuer(view *perigee.View, name string, ids []perigee.NodeID) (best perigee.NodeID) {
	var most uint64
	for _, id := range ids {
		if _, ok := placement.Terminates(view.Desired, name, view.Observed.Nodes[id].NodeClaims); !ok {
			continue
		}
		h := fnv.New64a()
		fmt.Fprintf(h, "%s\x00%s", id, name)
		if v := murmur3Finalize(h.Sum64()); best == "" || v > most {
			best, most = id, v
		}
	}
	return best
}

// murmur3Finalize applies the MurmurHash3 finalizer, which spreads the hashes of similar inputs.
func murmur3Finalize(v uint64) uint64 {
	v = (v ^ v>>33) * 0xff51afd7ed558ccd
	v = (v ^ v>>33) * 0xc4ceb9fe1a85ec53
	return v ^ v>>33
}

// queryIssuers queries all other issuers concurrently and returns the responses that arrive in time.
func queryIssuers[Request, Reply any](ctx context.Context, s *Issuer, m peercall.Method[Request, Reply], request Request) (replies []Reply) {
	ctx, cancel := context.WithTimeout(ctx, issuerQueryTimeout)
	defer cancel()
	others := slices.DeleteFunc(slices.Clone(availableIssuers(s.cfg.Gossip.View())), func(id perigee.NodeID) bool { return id == s.self() })
	ask := func(ctx context.Context, id perigee.NodeID) (Reply, error) {
		return m.Send(ctx, s.cfg.Control(id), request)
	}
	for a := range peercall.Gather(ctx, others, len(others), ask) {
		if a.Err == nil { // best effort
			replies = append(replies, a.Reply)
		}
	}
	return replies
}

func (s *Issuer) caller() peercall.Caller {
	return peercall.Caller{Self: s.cfg.Identity.Claims(), Control: s.cfg.Control}
}
