package certs

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	rfc8555 "github.com/mholt/acmez/v3/acme"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/placement/ingress"
)

const (
	// Domains leave spareRouteOrders of the account's orders, beyond those that routes have placed. They always get
	// minDomainOrders.
	spareRouteOrders = 50
	minDomainOrders  = 30

	maxDomainOrderBackoff = 24 * time.Hour
	requestedRetryDelay   = 15 * time.Minute // with the first retries, this stays within maxFailedValidations
	lostCertificateDelay  = time.Hour        // after a certificate could not be stored
	freshCheckAge         = 10 * time.Second // an order needs no new check after one this recent
)

// orderTime returns when a served domain needs a certificate. ok is false if it never will.
func (s *domainIssuer) orderTime(d *perigee.Domain) (at time.Time, ok bool) {
	if s.acmeClient.Load() == nil && d.State == perigee.DomainActive {
		return at, false
	}
	if d.Certificate == nil || d.NeedsReplacement {
		return time.UnixMicro(d.RetryAt), true
	}
	return time.UnixMicro(max(d.RenewAt, d.RetryAt)), true
}

// reviewCertificate follows a successful check. It brings the next order forward if the CA asks for that, if the cluster
// has changed its CA, or if the customer may have removed the cause of a failure.
func (s *domainIssuer) reviewCertificate(ctx context.Context, d *perigee.Domain) error {
	p, client := d.DomainProgress, s.acmeClient.Load()
	if p.Failures > 0 && p.FailedAt != 0 {
		p.RetryAt = min(p.RetryAt, time.UnixMicro(p.FailedAt).Add(min(retryDelay(p.Failures), requestedRetryDelay)).UnixMicro())
	}

	if held, err := openDomainKey(s.cfg.Identity, d); err == nil && client != nil {
		if held.From != client.Config().Directory {
			p.NeedsReplacement = true
		} else if leaf, err := x509.ParseCertificate(d.Chain[0]); err == nil {
			at, _ := client.RenewAt(ctx, leaf)
			at = clustertime.Later(at, earliestRenewal(time.UnixMicro(d.Issued), leaf))
			at = clustertime.Later(at, time.Now()) // an earlier time would make the renewal look overdue
			if time.Until(at) < activeDomainCheckInterval {
				p.RenewAt = min(p.RenewAt, at.UnixMicro())
			}
		}
	}
	return s.publishProgress(ctx, d, p)
}

// retryDelay returns the time between a failed order and the next one.
func retryDelay(failures int) time.Duration {
	return min(firstValidationRetry<<(2*min(failures-1, 6)), maxDomainOrderBackoff)
}

// orderIfAllowed orders a domain's certificate unless its DNS records now lead elsewhere, if the CA's limits have room.
func (s *domainIssuer) orderIfAllowed(ctx context.Context, d *perigee.Domain, t *domainTask) error {
	if at, ok := s.orderTime(d); !ok || time.Now().Before(at) {
		return nil // the domain has changed while it was queued
	}

	p := d.DomainProgress
	if s.acmeClient.Load() == nil && !ingress.HasACMEAccount(s.cfg.Gossip.View().Desired) {
		p.State, p.Reason = perigee.DomainActive, "" // with a certificate from the cluster's own CA
		return s.publishProgress(ctx, d, p)
	}
	account, shared, err := s.account()
	if err != nil {
		s.postpone(t, time.Now().Add(busyRetryDelay+rand.N(busyRetryDelay))) // the routes' orders report the cause
		return nil
	}

	// Let's Encrypt exempts renewals from its limits on orders.
	replaces, isRenewal := replacedLeaf(s.cfg.Identity, d, s.acmeClient.Load())
	isLimited := !isRenewal && s.followsLimits()
	if isLimited {
		if until := s.nextOrderSlot(d); time.Now().Before(until) {
			s.postpone(t, until)
			if p.State == perigee.DomainOrdering {
				p.Reason = "Many certificates were ordered recently, so this one waits for the certificate authority's limit."
			}
			return s.publishProgress(ctx, d, p)
		}
	}

	var check dnsCheck
	var checkedAt time.Time
	s.update(func() { check, checkedAt, t.isOrdering = t.lastCheck, t.checkedAt, true })
	defer s.update(func() { t.isOrdering = false })
	if !check.leadsHere || time.Since(checkedAt) > freshCheckAge {
		if check, err = s.checkAndRecord(ctx, d.Host, t); err != nil {
			return err
		}
	}
	if now := s.cfg.Gossip.View().Desired.ServedDomain(d.Host); now == nil || now.Function != d.Function || now.State == perigee.DomainWaiting {
		return nil
	}

	if err := s.checkCA(ctx); err != nil {
		return s.recordFailure(ctx, d, err)
	}
	if s.isOrderedElsewhere(ctx, d) || (isLimited && !s.takeOrderSlot(ctx, d)) {
		s.postpone(t, time.Now().Add(busyRetryDelay+rand.N(busyRetryDelay)))
		return nil
	}

	cert, err := s.order(ctx, account, d, replaces, check)
	if err != nil {
		if isLimited && s.isReserved(d) && !errors.Is(err, acme.ErrNotDelivered) {
			s.shareFirstOrder(ctx, d.Host, time.Time{})
		}
		return s.recordFailure(ctx, d, s.handleOrderError(err, account, shared))
	}
	if err := s.publishCertificate(ctx, d, cert, isRenewal); err != nil {
		s.postpone(t, time.Now().Add(lostCertificateDelay))
		return err
	}
	return nil
}

// domainOrder is an order that counts against the account's limit.
type domainOrder struct {
	at         time.Time
	function   string
	registered string // the host's registered domain
}

func newDomainOrder(d *perigee.Domain, at time.Time) domainOrder {
	return domainOrder{at: at, function: d.Function, registered: domains.Registered(d.Host)}
}

// nextOrderSlot returns when Let's Encrypt's limits have room for a domain's first certificate.
func (s *domainIssuer) nextOrderSlot(d *perigee.Domain) time.Time {
	view, now := s.cfg.Gossip.View(), time.Now()
	issuers := max(1, len(availableIssuers(view)))

	s.mu.Lock()
	s.accountOrders = timesWithin(s.accountOrders, accountOrderWindow, now)
	share := max((maxAccountOrders-spareRouteOrders)/issuers-len(s.accountOrders), minDomainOrders/issuers, 1)
	s.mu.Unlock()
	if d.Failures > 0 {
		share -= share / 3 // for domains that are likely to succeed
	}

	var until time.Time
	s.update(func() {
		s.orders = slices.DeleteFunc(s.orders, func(o domainOrder) bool { return now.Sub(o.at) > accountOrderWindow })
		until = earliestOrder(s.orders, newDomainOrder(d, now), share)
	})
	if s.isReserved(d) {
		until = clustertime.Later(until, minTime(s.nextSpareName(view, d.Host, now), now.Add(spareNameRecheckInterval)))
	}
	return until
}

// takeOrderSlot counts the order of a domain's first certificate, and reports false if there is no room for it.
func (s *domainIssuer) takeOrderSlot(ctx context.Context, d *perigee.Domain) bool {
	s.counting.Lock()
	defer s.counting.Unlock()
	now := time.Now()
	if now.Before(s.nextOrderSlot(d)) {
		return false
	}

	s.update(func() { s.orders = append(s.orders, newDomainOrder(d, now)) })
	if s.isReserved(d) {
		s.shareFirstOrder(ctx, d.Host, now)
	}
	return true
}

// isReserved reports whether a domain shares its registered domain, and so the CA's weekly limit, with routes.
func (s *domainIssuer) isReserved(d *perigee.Domain) bool {
	_, isReserved := domains.Reserved(s.cfg.Gossip.View().Desired, d.Host)
	return isReserved
}

// shareFirstOrder gives a host a history like a route's, which nextSpareName counts. The zero time withdraws the order.
func (s *domainIssuer) shareFirstOrder(ctx context.Context, host string, at time.Time) {
	history := orderHistory{FirstOrder: at}
	if !at.IsZero() {
		history.OrderTimes = []time.Time{at}
	}

	ctx, cancel := context.WithTimeout(ctx, domainErrorDelay)
	defer cancel()
	if err := s.publishAndWait(ctx, perigee.WebName{Item: perigee.WebOrders, Name: host}, time.Now().Add(week), &history); err != nil {
		s.log.Warn("failed to share the order of a domain's certificate", "host", host, "err", err)
	}
}

// earliestOrder returns when next may follow the sorted orders. One wildcard record leads any number of names here, and a
// name can be removed and added again. So a registered domain gets only a tenth of the share, and a function leaves a tenth
// to the others.
func earliestOrder(orders []domainOrder, next domainOrder, share int) time.Time {
	var all, ofFunction, ofRegistered []time.Time
	for _, o := range orders {
		all = append(all, o.at)
		if o.function == next.function {
			ofFunction = append(ofFunction, o.at)
		}
		if o.registered == next.registered {
			ofRegistered = append(ofRegistered, o.at)
		}
	}

	until := belowLimitAt(all, share, accountOrderWindow)
	until = clustertime.Later(until, belowLimitAt(ofFunction, share-share/10, accountOrderWindow))
	return clustertime.Later(until, belowLimitAt(ofRegistered, max(1, share/10), accountOrderWindow))
}

// recallOrdersLocked counts the first certificates that this node obtained before it restarted.
func (s *domainIssuer) recallOrdersLocked(view *perigee.View) {
	for d := range view.Desired.Domains.All() {
		isRecent := time.Since(time.UnixMicro(d.Issued)) <= accountOrderWindow
		if isRecent && !d.Renewed && d.Certificate != nil && d.Certificate.By == s.self() {
			s.orders = append(s.orders, newDomainOrder(d, time.UnixMicro(d.Issued)))
		}
	}
	slices.SortFunc(s.orders, func(a, b domainOrder) int { return a.at.Compare(b.at) })
}

// isOrderedElsewhere reports whether another issuer is ordering a domain's certificate, or knows a newer one.
func (s *domainIssuer) isOrderedElsewhere(ctx context.Context, d *perigee.Domain) bool {
	for _, report := range queryIssuers(ctx, s.Issuer, domainOrderMethod, d.Host) {
		if report.Running || report.Issued > d.Issued {
			return true
		}
	}

	now := s.cfg.Gossip.View().Desired.Domains.Find(d.Function, d.Host)
	return now == nil || now.Issued != d.Issued
}

// order places one order, which causes at most one failed validation.
func (s *domainIssuer) order(ctx context.Context, account *acme.Account, d *perigee.Domain, replaces *x509.Certificate, check dnsCheck) (*acme.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()

	// A CDN passes on only HTTP. After a failure, the other port may work.
	types := []string{acme.TypeTLS, acme.TypeHTTP}
	if check.isProxied {
		slices.Reverse(types)
	}

	return s.acmeClient.Load().OrderWithChallenge(ctx, account, d.Host, replaces, types[d.Failures%len(types)])
}

// recordFailure records why a domain got no certificate, and when to try again.
func (s *domainIssuer) recordFailure(ctx context.Context, d *perigee.Domain, cause error) error {
	if d = s.cfg.Gossip.View().Desired.Domains.Find(d.Function, d.Host); d == nil || ctx.Err() != nil {
		return nil
	}

	p, now := d.DomainProgress, time.Now()
	switch {
	case errors.Is(cause, errWaitingForIssuer):
		p.RetryAt = now.Add(initialOrderBackoff).UnixMicro()

	case errors.Is(cause, errCAUnreachable):
		p.Reason = "The certificate authority cannot be reached. The order will be repeated."
		if slices.Contains(p.Unreachable, s.self()) { // all issuers have tried
			p.Unreachable, p.RetryAt = nil, now.Add(maxUnreachableBackoff).UnixMicro()
		} else {
			p.Unreachable = append(slices.Clip(p.Unreachable), s.self())
		}

	default:
		s.log.Info("no certificate for a domain", "host", d.Host, "err", cause)
		p.Failures++
		p.Reason = reasonForCustomer(cause)
		p.FailedAt, p.RetryAt = now.UnixMicro(), now.Add(retryDelay(p.Failures)).UnixMicro()
		if wait, ok := errors.AsType[*acme.RetryAfterError](cause); ok {
			p.FailedAt, p.RetryAt = 0, max(p.RetryAt, wait.At.UnixMicro())
		}
		if validEnvelope(d) == nil {
			p.State = perigee.DomainFailing
		}
	}
	return s.publishProgress(ctx, d, p)
}

var addressPattern = regexp.MustCompile(`\d+(\.\d+){3}|[0-9a-fA-F]*(:[0-9a-fA-F]*){2,}`)

// reasonForCustomer returns the CA's reason for a failure, without private addresses. Other errors describe the cluster,
// and stay in the log.
func reasonForCustomer(err error) string {
	problem, ok := errors.AsType[rfc8555.Problem](err)
	if !ok {
		return "The order of the certificate failed, and will be repeated."
	}

	detail := addressPattern.ReplaceAllStringFunc(cmp.Or(problem.Detail, problem.Type), func(text string) string {
		if a, err := netip.ParseAddr(strings.TrimSuffix(text, ":")); err == nil && !ingress.IsPublic(a) {
			return hiddenAddress
		}
		return text
	})
	if problem.Type == rfc8555.ProblemTypeCAA {
		return "The domain's CAA records forbid the certificate authority to issue: " + record.OneLine(detail)
	}
	return "The certificate authority refused: " + record.OneLine(detail)
}
