package certs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/peercall"
)

// domainIssuer is the part of an Issuer that looks after customers' domains. There can be very many, so each host has a
// timer, and only those that have changed are planned again. It shares the ACME account with the routes, but no queue.
// What another issuer needs in order to continue is in the domain's record.
//
// Peers can call these endpoints on the control connection:
//
//	POST /web/domains/check?host=H  check the DNS records of H now -> a summary of the result
//	GET  /web/domains/order?host=H  whether this node is ordering a certificate for H, and when it last obtained one
type domainIssuer struct {
	*Issuer
	lookUpHost func(ctx context.Context, host string) (freshdns.Answer, error)
	allowDial  func(netip.AddrPort) error
	dial       func(ctx context.Context, network, address string) (net.Conn, error)

	requestedChecks chan struct{} // a semaphore

	counting sync.Mutex // held from the last check of the CA's limits until the order is counted

	probes  sync.Map // the acme.Challenge of each running probe, by host
	running sync.WaitGroup

	tasksMu sync.Mutex      // guards the fields below, and those of the tasks
	ctx     context.Context // that of run; nil while it is not running
	tasks   map[string]*domainTask
	orders  []domainOrder // this issuer's recent ones, oldest first

	// The queues are separate, so that slow name servers and new domains delay neither a new customer nor a renewal.
	firstChecks, laterChecks, firstOrders, renewals *domainQueue
}

// domainQueue holds hosts whose work is due.
type domainQueue struct {
	hosts               []string
	workers, maxWorkers int
	mayOrder            bool
}

// domainTask is this issuer's memory of a host that it is responsible for.
type domainTask struct {
	work chan struct{} // a lock, held while the host is checked or ordered

	timer       *time.Timer
	isQueued    bool
	isOrdering  bool
	checkedAt   time.Time
	lastCheck   dnsCheck
	requestedAt time.Time // the latest request for a check
	notBefore   time.Time // set by a limit, or by a failure that is not recorded
}

const (
	maxDomainChecks = 32
	maxDomainOrders = 8

	// A waiting domain is checked after a twentieth of the time that it has waited, within these limits.
	minDomainCheckInterval = 15 * time.Second
	maxDomainCheckInterval = time.Hour
	domainCheckAgeDivisor  = 20

	activeDomainCheckInterval = 12 * time.Hour  // Let's Encrypt asks for a look at its renewal information twice a day
	requestedCheckInterval    = 5 * time.Second // an earlier request gets the last result
	requestedCheckTimeout     = 20 * time.Second
	domainErrorDelay          = time.Minute
)

func newDomainIssuer(s *Issuer, cfg Config) *domainIssuer {
	allow := cfg.AllowDial
	if allow == nil {
		allow = func(netip.AddrPort) error { return errors.ErrUnsupported }
	}
	for _, resolver := range cfg.Resolvers {
		if _, _, err := net.SplitHostPort(resolver); err != nil {
			cfg.Logger.Warn(`acme_dns_resolvers has an invalid address, which cannot check domains: use "HOST:PORT"`, "err", err)
		}
	}

	return &domainIssuer{
		Issuer:          s,
		lookUpHost:      freshdns.Resolver{Allow: allow, Recursive: cfg.Resolvers}.Lookup,
		allowDial:       allow,
		dial:            new(net.Dialer).DialContext,
		requestedChecks: make(chan struct{}, maxDomainChecks),
		firstChecks:     &domainQueue{maxWorkers: maxDomainChecks},
		laterChecks:     &domainQueue{maxWorkers: maxDomainChecks},
		firstOrders:     &domainQueue{maxWorkers: maxDomainOrders, mayOrder: true},
		renewals:        &domainQueue{maxWorkers: maxDomainOrders, mayOrder: true},
		tasks:           map[string]*domainTask{},
	}
}

// run plans the work for the domains until ctx is canceled.
func (s *domainIssuer) run(ctx context.Context) {
	s.tasksMu.Lock()
	s.ctx = ctx
	s.recallOrdersLocked(s.cfg.Gossip.View())
	s.tasksMu.Unlock()

	var planned *perigee.Domains
	var plannedFor string
	changed := s.cfg.Gossip.Watch(ctx)
	tick := time.NewTicker(time.Second) // the CA's settings can change without the View
	defer tick.Stop()
	surplusTick := time.NewTicker(surplusCheckInterval)
	defer surplusTick.Stop()
	for ctx.Err() == nil {
		view := s.cfg.Gossip.View()
		hosts := view.Desired.Domains.ChangedSince(planned)
		planned = view.Desired.Domains
		if planned != nil {
			if now := s.circumstances(view); now != plannedFor {
				plannedFor, hosts = now, append(hosts, planned.ChangedSince(nil)...)
			}
		}
		for _, host := range hosts {
			s.plan(host)
		}

		select {
		case <-changed:
		case <-tick.C:
		case <-surplusTick.C:
			s.suspendSurplus(ctx, s.cfg.Gossip.View())
		}
	}

	s.tasksMu.Lock()
	s.ctx = nil
	for _, t := range s.tasks {
		t.timer.Stop()
	}
	s.tasksMu.Unlock()
	s.running.Wait()
}

// circumstances describes what the plans of all hosts depend on. A change of a residency changes the domains themselves.
func (s *domainIssuer) circumstances(view *perigee.View) string {
	var recipients []string
	for _, r := range s.encryptionRecipients(view, perigee.WebName{Item: perigee.WebCertificate}) {
		recipients = append(recipients, string(r.Node))
	}
	slices.Sort(recipients)
	return fmt.Sprint(availableIssuers(view), recipients, len(view.Desired.Revoked), s.acmeDirectoryURL())
}

// domainIssuerOf returns the issuer that is responsible for a host with claims, or "". It prefers those that can decrypt
// the certificate, so that one issuer both shares and renews it, and those that can reach the CA.
func domainIssuerOf(view *perigee.View, host string) perigee.NodeID {
	ids := availableIssuers(view)
	prefer := func(isPreferred func(perigee.NodeID) bool) {
		some := slices.DeleteFunc(slices.Clone(ids), func(id perigee.NodeID) bool { return !isPreferred(id) })
		if chooseIssuer(view, host, some) != "" {
			ids = some
		}
	}

	if owner := view.Desired.Domains.Owner(host); owner != nil {
		if env := validEnvelope(owner); env != nil {
			prefer(env.SealedTo)
		}
		prefer(func(id perigee.NodeID) bool { return !slices.Contains(owner.Unreachable, id) })
	}
	return chooseIssuer(view, host, ids)
}

// validEnvelope returns the envelope of a domain's certificate, or nil if that is missing or has expired.
func validEnvelope(d *perigee.Domain) *identity.Envelope {
	if d.Certificate == nil || hasExpired(d.Certificate) {
		return nil
	}
	env, _ := identity.ParseEnvelope(d.Certificate.Sealed) // gossip has checked it
	return env
}

func (s *domainIssuer) isResponsible(view *perigee.View, host string) bool {
	return len(view.Desired.Domains.Claims(host)) > 0 && domainIssuerOf(view, host) == s.self()
}

// plan sets the timer of a host, and returns its task. It returns nil if this issuer has nothing to do for the host.
func (s *domainIssuer) plan(host string) *domainTask {
	s.tasksMu.Lock()
	defer s.tasksMu.Unlock()
	if s.ctx == nil {
		return nil
	}

	view, t := s.cfg.Gossip.View(), s.tasks[host]
	if !s.isResponsible(view, host) {
		if t != nil && !t.isQueued { // otherwise drain calls again
			t.timer.Stop()
			delete(s.tasks, host)
		}
		return nil
	}

	if t == nil {
		t = &domainTask{work: make(chan struct{}, 1)}
		t.timer = time.AfterFunc(activeDomainCheckInterval, func() { s.runWhenFree(host, t) })
		s.tasks[host] = t

		// A restart must not check all active domains at once.
		if owner := view.Desired.Domains.Owner(host); owner != nil && owner.State == perigee.DomainActive {
			t.checkedAt = time.Now().Add(-rand.N(activeDomainCheckInterval))
		}
	}
	if !t.isQueued {
		due, _ := s.nextWorkLocked(view, host, t)
		t.timer.Reset(time.Until(due))
	}
	return t
}

// nextWorkLocked returns when a host with claims next needs attention, and the queue for that work.
func (s *domainIssuer) nextWorkLocked(view *perigee.View, host string, t *domainTask) (due time.Time, q *domainQueue) {
	claims := view.Desired.Domains.Claims(host)
	newest := slices.MaxFunc(claims, func(a, b *perigee.Domain) int { return a.Added.Compare(b.Added) })
	waited := t.checkedAt.Sub(clustertime.Later(newest.Added, t.requestedAt))
	due = t.checkedAt.Add(min(max(waited/domainCheckAgeDivisor, minDomainCheckInterval), maxDomainCheckInterval))
	if slices.ContainsFunc(claims, func(d *perigee.Domain) bool { return d.Unchecked }) {
		due = t.checkedAt.Add(domainErrorDelay) // so that the warning ends soon after the fault
	}
	q = s.laterChecks
	if t.checkedAt.IsZero() && time.Since(newest.Added) < maxDomainCheckInterval {
		q = s.firstChecks
	}

	owner := view.Desired.ServedDomain(host)
	switch {
	case owner == nil:
	case s.needsResealing(view, owner):
		return t.notBefore, s.laterChecks
	case owner.State != perigee.DomainWaiting:
		if len(claims) == 1 && !owner.Unchecked { // another claim waits for the record to change
			due = t.checkedAt.Add(activeDomainCheckInterval)
		}
		if at, ok := s.orderTime(owner); ok && at.Before(clustertime.Later(due, time.Now())) {
			due, q = at, s.firstOrders
			if owner.Certificate != nil {
				q = s.renewals
			}
		}
	}
	return clustertime.Later(due, t.notBefore), q
}

// runWhenFree queues a host whose work is due. If the queue has room for another goroutine, it then works on that queue.
func (s *domainIssuer) runWhenFree(host string, t *domainTask) {
	s.tasksMu.Lock()
	defer s.tasksMu.Unlock()
	ctx, view := s.ctx, s.cfg.Gossip.View()
	if ctx == nil || t.isQueued || s.tasks[host] != t || len(view.Desired.Domains.Claims(host)) == 0 {
		return
	}
	due, q := s.nextWorkLocked(view, host, t)
	if wait := time.Until(due); wait > 0 {
		t.timer.Reset(wait)
		return
	}

	t.isQueued = true
	q.hosts = append(q.hosts, host)
	if q.workers < q.maxWorkers {
		q.workers++
		s.running.Go(func() { s.drain(ctx, q) })
	}
}

// drain works on the hosts in a queue until it is empty.
func (s *domainIssuer) drain(ctx context.Context, q *domainQueue) {
	for {
		s.tasksMu.Lock()
		if len(q.hosts) == 0 || ctx.Err() != nil {
			q.workers--
			s.tasksMu.Unlock()
			return
		}
		host := q.hosts[0]
		t := s.tasks[host]
		q.hosts = q.hosts[1:]
		s.tasksMu.Unlock()

		s.runStep(ctx, host, t, q.mayOrder)
		s.update(func() { t.isQueued = false })
		s.plan(host)
	}
}

// runStep calls step once no other goroutine works on the host.
func (s *domainIssuer) runStep(ctx context.Context, host string, t *domainTask, mayOrder bool) {
	select {
	case t.work <- struct{}{}:
		defer func() { <-t.work }()
	case <-ctx.Done():
		return
	}

	if err := s.step(ctx, host, t, mayOrder); err != nil && ctx.Err() == nil {
		s.log.Warn("failed to update a domain", "host", host, "err", err)
		s.postpone(t, time.Now().Add(domainErrorDelay))
	}
}

// update calls f with tasksMu held.
func (s *domainIssuer) update(f func()) {
	s.tasksMu.Lock()
	defer s.tasksMu.Unlock()
	f()
}

func (s *domainIssuer) postpone(t *domainTask, until time.Time) {
	s.update(func() { t.notBefore = clustertime.Later(t.notBefore, until) })
}

// CheckDomain has the responsible issuer check the DNS records of a customer's domain now. It returns once the result is in
// this node's View.
func (s *Issuer) CheckDomain(ctx context.Context, host string) error {
	ctx, cancel := context.WithTimeout(ctx, requestedCheckTimeout)
	defer cancel()

	to := domainIssuerOf(s.cfg.Gossip.View(), host)
	switch to {
	case "":
		return errors.New("no issuer is up")
	case s.self():
		s.domains.checkNow(ctx, host)
		return nil
	}

	summary, err := checkDomainMethod.Send(ctx, s.cfg.Control(to), host)
	if err != nil {
		return err
	}
	peercall.Await(ctx, s.cfg.Gossip, issuerQueryTimeout, func() bool { return summarizeClaims(s.cfg.Gossip.View(), host) == summary })
	return nil
}

// summarizeClaims returns a text that is equal on nodes that know the same result of a host's check.
func summarizeClaims(view *perigee.View, host string) string {
	var b strings.Builder
	for _, d := range view.Desired.Domains.Claims(host) {
		fmt.Fprintln(&b, d.Function, d.State, d.Reason, d.Found)
	}
	return b.String()
}

// checkNow checks a host at once, and often again for a while, because its records are probably being changed.
func (s *domainIssuer) checkNow(ctx context.Context, host string) {
	t := s.plan(host)
	if t == nil {
		return
	}

	var isTooSoon bool
	s.update(func() {
		isTooSoon = s.ctx == nil || t.isOrdering || time.Since(t.requestedAt) < requestedCheckInterval
		if !isTooSoon {
			t.requestedAt = time.Now()
			s.running.Add(1)
		}
	})
	if isTooSoon {
		return
	}
	defer s.running.Done()

	select {
	case s.requestedChecks <- struct{}{}:
		s.runStep(ctx, host, t, false)
		<-s.requestedChecks
	case <-ctx.Done():
	}
	s.plan(host)
}

// domainOrderReport is the response of GET /web/domains/order.
type domainOrderReport struct {
	Running bool  `json:"running,omitempty"`
	Issued  int64 `json:"issued,omitempty"`
}

func (s *domainIssuer) handle(mux *http.ServeMux, trackWrite func(http.Handler) http.Handler) {
	check := func(ctx context.Context, _ perigee.NodeClaims, host string) (string, error) {
		s.checkNow(ctx, host)
		return summarizeClaims(s.cfg.Gossip.View(), host), nil
	}
	mux.Handle(checkDomainMethod.Route, trackWrite(checkDomainMethod.Handler(check)))

	domainOrderMethod.Handle(mux, func(_ context.Context, _ perigee.NodeClaims, host string) (domainOrderReport, error) {
		var report domainOrderReport
		s.update(func() { report.Running = s.tasks[host] != nil && s.tasks[host].isOrdering })
		if owner := s.cfg.Gossip.View().Desired.Domains.Owner(host); owner != nil {
			report.Issued = owner.Issued
		}
		return report, nil
	})
}

// probeChallenges returns the challenge of a host's running probe, if there is one.
func (s *domainIssuer) probeChallenges(host string) []acme.Challenge {
	if challenge, ok := s.probes.Load(host); ok {
		return []acme.Challenge{challenge.(acme.Challenge)}
	}
	return nil
}
