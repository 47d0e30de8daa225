package webcert

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	rfc8555 "github.com/mholt/acmez/v3/acme"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/domainname"
	"github.com/perigee-edge/perigee/internal/cluster/ingress"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// orderPriority is the part of the domains' orders, in quarters, that a kind of order may use up. What is left goes to the
// more urgent kinds.
type orderPriority int

const (
	lowPriority        orderPriority = 2 // for retries, and for the keys that the removal of a node replaces
	firstOrderPriority orderPriority = 3
	renewalPriority    orderPriority = 4
)

const (
	// Of the account's orders, routes keep spareRouteOrders and one for each of their names. Domains always get
	// minDomainOrders.
	spareRouteOrders = 50
	minDomainOrders  = 30

	maxDomainOrderBackoff = 24 * time.Hour
	requestedRetryDelay   = 15 * time.Minute // with the first retries, this stays within maxFailedValidations
	lostCertificateDelay  = time.Hour        // after a certificate could not be stored
	freshCheckAge         = 10 * time.Second // an order needs no new check after one this recent
)

func priorityOf(d *perigee.Domain) orderPriority {
	switch {
	case d.Certificate == nil && d.Failures == 0:
		return firstOrderPriority
	case validEnvelope(d) == nil && d.Failures > 0, time.Now().UnixMicro() < d.RenewAt:
		return lowPriority
	}
	return renewalPriority
}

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

	if held, err := openDomainKey(s.identity, d); err == nil && client != nil {
		if held.From != client.Config().Directory {
			p.NeedsReplacement = true
		} else if leaf, err := x509.ParseCertificate(d.Chain[0]); err == nil {
			at, _ := client.RenewAt(ctx, leaf)
			at = maxTime(at, earliestRenewal(time.UnixMicro(d.Issued), leaf))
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

// orderIfAllowed orders a domain's certificate if its DNS records still lead here, and the CA's limits have room.
func (s *domainIssuer) orderIfAllowed(ctx context.Context, d *perigee.Domain, t *domainTask) error {
	if at, ok := s.orderTime(d); !ok || time.Now().Before(at) {
		return nil // the domain has changed while it was queued
	}

	p := d.DomainProgress
	if s.acmeClient.Load() == nil && !hasPublicCA(s.gossip.View().Desired) {
		p.State, p.Reason = perigee.DomainActive, "" // with a certificate from the cluster's own CA
		return s.publishProgress(ctx, d, p)
	}
	account, shared, err := s.account()
	if err != nil {
		s.postpone(t, time.Now().Add(busyRetryDelay+rand.N(busyRetryDelay))) // the routes' orders report the cause
		return nil
	}

	if until := s.nextOrderSlot(d, false); time.Now().Before(until) {
		s.postpone(t, until)
		if p.State == perigee.DomainOrdering {
			p.Reason = "Many certificates were ordered recently, so this one waits for the certificate authority's limit."
		}
		return s.publishProgress(ctx, d, p)
	}

	var check dnsCheck
	var checkedAt time.Time
	s.update(func() { check, checkedAt, t.isOrdering = t.lastCheck, t.checkedAt, true })
	defer s.update(func() { t.isOrdering = false })
	if !check.leadsHere || time.Since(checkedAt) > freshCheckAge {
		if check, err = s.checkAndRecord(ctx, d.Host, t); err != nil || !check.leadsHere {
			return err
		}
	}

	if err := s.checkCA(ctx); err != nil {
		return s.recordFailure(ctx, d, err)
	}
	if s.isOrderedElsewhere(ctx, d) || time.Now().Before(s.nextOrderSlot(d, true)) {
		s.postpone(t, time.Now().Add(busyRetryDelay+rand.N(busyRetryDelay)))
		return nil
	}

	cert, err := s.order(ctx, account, d, check)
	if err != nil {
		return s.recordFailure(ctx, d, s.handleOrderError(err, account, shared))
	}
	if err := s.publishCertificate(ctx, d, cert); err != nil {
		s.postpone(t, time.Now().Add(lostCertificateDelay))
		return err
	}
	return nil
}

func hasPublicCA(d *perigee.Desired) bool {
	for name := range d.Web {
		if name.Item == perigee.WebAccount {
			return true
		}
	}
	return false
}

// domainOrder is an order that counts against the account's limit.
type domainOrder struct {
	at         time.Time
	function   string
	registered string // the host's registered domain
}

func newDomainOrder(d *perigee.Domain, at time.Time) domainOrder {
	return domainOrder{at: at, function: d.Function, registered: domainname.Registered(d.Host)}
}

// nextOrderSlot returns when Let's Encrypt's limit on orders has room for a domain. If take is set and there is room now,
// it counts an order. Other CAs are left to enforce their own limits.
func (s *domainIssuer) nextOrderSlot(d *perigee.Domain, take bool) time.Time {
	if s.acmeDirectoryURL() != letsEncryptDirectory {
		return time.Time{}
	}
	view, priority := s.gossip.View(), priorityOf(d)
	share := domainOrderShare(len(s.namesNeedingCerts(view)), len(availableIssuers(view)), priority)

	s.tasksMu.Lock()
	defer s.tasksMu.Unlock()
	next := newDomainOrder(d, time.Now())
	s.orders = slices.DeleteFunc(s.orders, func(o domainOrder) bool { return next.at.Sub(o.at) > accountOrderWindow })

	until := earliestOrder(s.orders, next, share, priority)
	if take && !next.at.Before(until) {
		s.orders = append(s.orders, next)
	}
	return until
}

// earliestOrder returns when next may follow the sorted orders. One wildcard record leads any number of names here, and a
// name can be removed and added again. So apart from renewals, a registered domain gets only a tenth of the share, and a
// function leaves a tenth to the others.
func earliestOrder(orders []domainOrder, next domainOrder, share int, priority orderPriority) time.Time {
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
	if priority == renewalPriority {
		return until
	}
	until = maxTime(until, belowLimitAt(ofFunction, share-share/10, accountOrderWindow))
	return maxTime(until, belowLimitAt(ofRegistered, max(1, share/10), accountOrderWindow))
}

// domainOrderShare returns how many orders of an issuer within accountOrderWindow make one of the given priority wait.
func domainOrderShare(routeNames, issuers int, priority orderPriority) int {
	forDomains := max(maxAccountOrders-spareRouteOrders-routeNames, minDomainOrders)
	return max(1, forDomains*int(priority)/int(renewalPriority)/max(1, issuers))
}

// recallOrdersLocked counts the certificates that this node obtained before it restarted.
func (s *domainIssuer) recallOrdersLocked(view *perigee.View) {
	for d := range view.Desired.Domains.All() {
		isRecent := time.Since(time.UnixMicro(d.Issued)) <= accountOrderWindow
		if isRecent && d.Certificate != nil && d.Certificate.By == s.self() {
			s.orders = append(s.orders, newDomainOrder(d, time.UnixMicro(d.Issued)))
		}
	}
	slices.SortFunc(s.orders, func(a, b domainOrder) int { return a.at.Compare(b.at) })
}

// isOrderedElsewhere reports whether another issuer is ordering a domain's certificate, or knows a newer one.
func (s *domainIssuer) isOrderedElsewhere(ctx context.Context, d *perigee.Domain) bool {
	for _, reply := range s.queryIssuers(ctx, "/web/domains/order?host="+url.QueryEscape(d.Host)) {
		var report domainOrderReport
		if json.Unmarshal(reply, &report) == nil && (report.Running || report.Issued > d.Issued) {
			return true
		}
	}

	now := s.gossip.View().Desired.Domains.Find(d.Function, d.Host)
	return now == nil || now.Issued != d.Issued
}

// order places one order, which causes at most one failed validation.
func (s *domainIssuer) order(ctx context.Context, account *acme.Account, d *perigee.Domain, check dnsCheck) (*acme.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()

	// A CDN passes on only HTTP. After a failure, the other port may work.
	types := []string{acme.TypeTLS, acme.TypeHTTP}
	if !check.isDirect {
		slices.Reverse(types)
	}

	client := s.acmeClient.Load()
	return client.OrderWithChallenge(ctx, account, d.Host, replacedLeaf(s.identity, d, client), types[d.Failures%len(types)])
}

// recordFailure records why a domain got no certificate, and when to try again.
func (s *domainIssuer) recordFailure(ctx context.Context, d *perigee.Domain, cause error) error {
	if d = s.gossip.View().Desired.Domains.Find(d.Function, d.Host); d == nil || ctx.Err() != nil {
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
