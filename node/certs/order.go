package certs

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/peercall"
)

// certOrder is the ordering state of a name that this node is responsible for.
type certOrder struct {
	Running     bool      `json:"running,omitempty"`
	Error       string    `json:"error,omitempty"` // why the last attempt failed
	NextAttempt time.Time `json:"next,omitzero"`   // earliest time of the next attempt

	TakenOverBy perigee.NodeID `json:"taken_over_by,omitempty"` // the issuer that orders the name while this one cannot reach the CA
	NewExpiry   time.Time      `json:"new_expiry,omitzero"`     // the expiry of a certificate that may not have reached all nodes yet

	publishedAt      time.Time // when this node last published a certificate
	takenOverUntil   time.Time // until when this node orders the name for another issuer
	failures         int
	recentOrders     []time.Time // times of the orders in the last week, excluding failures
	firstOrder       time.Time   // see orderHistory
	renewalRequested bool        // an operator requested a renewal that has not succeeded yet
	certVersion      uint64      // certificate version that renewAt applies to
	renewAt          time.Time   // when to renew the certificate
	recheckRenewalAt time.Time   // when to refresh the CA's renewal information

	operatorWaits     bool        // the next attempt is the first since an operator's request
	lastFailedOrder   time.Time   // the shared history may still count it
	failingSince      time.Time   // zero if the last attempt succeeded
	retryAfter        time.Time   // the CA's Retry-After
	failedValidations []time.Time // in the last hour
	validation        validationState
}

// claimIfDueLocked marks a due order as running, until runOrderAttempt ends, and returns 0. For any other order, it
// returns the time to wait.
func (s *Issuer) claimIfDueLocked(o *certOrder, e *perigee.WebEntry, now time.Time) time.Duration {
	knowsRenewalTime := e != nil && !o.renewalRequested && o.certVersion == e.Version
	switch {
	case o.Running:
		return issuerCheckInterval
	case now.Before(o.NextAttempt):
		return o.NextAttempt.Sub(now)
	case knowsRenewalTime && now.Before(o.renewAt) && now.Before(o.recheckRenewalAt):
		return min(o.renewAt.Sub(now), o.recheckRenewalAt.Sub(now))
	}

	if until := belowLimitAt(o.recentOrders, maxOrdersPerDay, orderLimitWindow); now.Before(until) {
		o.Error = fmt.Sprintf("reached the limit of %d certificate orders in a day: waiting", maxOrdersPerDay)
		o.NextAttempt, o.renewalRequested = until, false
		return o.NextAttempt.Sub(now)
	}

	o.Running = true
	return 0
}

// runOrderAttempt runs one attempt and records its result.
func (s *Issuer) runOrderAttempt(ctx context.Context, name string, o *certOrder, f func(context.Context, *certOrder) error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	err := f(ctx, o)

	s.mu.Lock()
	o.Running = false
	if !errors.Is(err, errCAUnreachable) {
		o.TakenOverBy = ""
	}

	postponed, isPostponed := errors.AsType[*postponedError](err)
	switch {
	case err == nil:
		o.Error, o.failures, o.NextAttempt = "", 0, time.Time{}
		o.failingSince, o.validation = time.Time{}, validationState{}
	case isPostponed:
		o.NextAttempt = postponed.until
		if o.failures == 0 { // otherwise the CA's error says more
			o.Error = err.Error()
		}
	case errors.Is(err, errWaitingForIssuer):
		o.NextAttempt = time.Now().Add(busyRetryDelay)
		if account := s.orders[s.acmeDirectoryURL()]; account != nil && account.Error != "" {
			o.Error = account.Error // the order cannot proceed without an ACME account
		}
	case ctx.Err() == nil || errors.Is(ctx.Err(), context.DeadlineExceeded):
		o.recordFailureLocked(err)
		s.log.Warn("ACME request failed; the cluster's own CA remains the fallback", "host", name, "err", err, "dur", time.Until(o.NextAttempt).Round(time.Second))
	}
	s.mu.Unlock()

	s.checkSoon()
}

// recordFailureLocked counts a failed attempt and schedules the next one. The caller holds the Issuer's mu.
func (o *certOrder) recordFailureLocked(err error) {
	o.failures++
	o.Error, o.NextAttempt = err.Error(), time.Now().Add(backoff.After(o.failures, initialOrderBackoff, maxOrderBackoff))
	if o.failingSince.IsZero() {
		o.failingSince = time.Now()
	}

	if isFailedValidation(err) {
		o.NextAttempt = clustertime.Later(time.Now().Add(o.validation.nextDelay()), o.nextValidation())
	}
	if errors.Is(err, errCAUnreachable) {
		o.NextAttempt = time.Now().Add(min(maxUnreachableBackoff, time.Until(o.NextAttempt)))
	}
	if wait := (*acme.RetryAfterError)(nil); errors.As(err, &wait) {
		o.NextAttempt, o.retryAfter = clustertime.Later(o.NextAttempt, wait.At), wait.At
	}
}

// errWaitingForIssuer means that another issuer is ordering the certificate or that the account is not ready.
var errWaitingForIssuer = errors.New("waiting for another issuer node to order the certificate or share the ACME account")

// orderIfDue orders a certificate if there is none or the current one is due for renewal.
func (s *Issuer) orderIfDue(ctx context.Context, name string, o *certOrder, e *perigee.WebEntry) error {
	var c acme.Certificate
	var old *x509.Certificate
	if e != nil {
		if ok, err := decryptEntry(s.cfg.Identity, e, &c); ok && err == nil {
			if cert, err := c.Parse(name); err == nil {
				old = cert.Leaf
			}
		}
		if old == nil && time.Now().Before(e.Expires) {
			return fmt.Errorf("the certificate shared by %s is not encrypted for this node", e.By)
		}
	}

	if err := s.checkCA(ctx); err != nil {
		if errors.Is(err, errCAUnreachable) {
			s.handOver(ctx, name, o) // another issuer may be able to reach the CA
		}
		return err
	}

	// The CA's limits count the orders of all issuers, so they share a history.
	if err := s.loadHistory(name, o); err != nil {
		return err
	}

	s.mu.Lock()
	orders := slices.Clone(o.recentOrders)
	asked := o.renewalRequested

	// A certificate is also replaced early if a node that has its private key was removed, or excluded by a residency.
	forced := asked || (e != nil && keyKnownToExcludedNode(s.cfg.Gossip.View(), e))
	s.mu.Unlock()

	// An early replacement waits for the weekly limit of the same CA, but not beyond the regular renewal.
	if old != nil && forced && c.From == s.acmeDirectoryURL() {
		until := minTime(nextEarlyReplacement(orders, old), latestRenewal(e.Created, old))
		if time.Now().Before(until) {
			return &postponedError{until, fmt.Sprintf("the name has had %d certificates in a week", maxCertsPerWeek)}
		}
	}
	if old != nil && !forced {
		renew, again := s.acmeClient.Load().RenewAt(ctx, old)
		renew = clustertime.Later(renew, earliestRenewal(e.Created, old))
		renew = minTime(renew, latestRenewal(e.Created, old))
		s.mu.Lock()
		o.certVersion, o.renewAt, o.recheckRenewalAt = e.Version, renew, again
		s.mu.Unlock()
		if time.Now().Before(renew) {
			return nil
		}
	}

	select {
	case s.orderSemaphore <- struct{}{}:
		defer func() { <-s.orderSemaphore }()
	case <-time.After(maxOrderQueueTime):
		return &postponedError{time.Now(), "other orders are in progress"}
	case <-ctx.Done():
		return ctx.Err()
	}

	// The wait for the semaphore may have been long.
	if s.otherIssuerIsOrdering(ctx, name, s.acmeDirectoryURL()) || !s.isInCharge(s.cfg.Gossip.View(), name) {
		return errWaitingForIssuer
	}
	if now := s.cfg.Gossip.View().Desired.Web[perigee.WebName{Item: perigee.WebCertificate, Name: name}]; now != nil && (e == nil || now.Version != e.Version) {
		return nil // another issuer was faster
	}

	account, shared, err := s.account()
	if err != nil {
		return err
	}
	s.mu.Lock()

	// Work on the account is listed among the orders, under the CA's directory URL.
	if change := s.orders[s.acmeDirectoryURL()]; change != nil && change.Running {
		s.mu.Unlock()
		return errWaitingForIssuer // the account key may be rotated at any moment
	}
	s.mu.Unlock()

	began, replaces := time.Now(), old
	if c.From != s.acmeDirectoryURL() { // only the CA that issued the old certificate knows it
		replaces = nil
	}

	// Counting clears renewalRequested, and uncountFailedOrder undoes both.
	counted, err := s.countOrderWithinLimits(ctx, name, o, replaces != nil)
	if err != nil {
		return err
	}
	cert, err := s.placeOrder(ctx, account, name, replaces, o)
	if err != nil {
		s.uncountFailedOrder(ctx, name, o, counted, asked, err)
		return s.handleOrderError(err, account, shared)
	}

	parsed, err := cert.Parse(name)
	if err != nil {
		return err
	}
	if err := s.publishEncrypted(ctx, perigee.WebName{Item: perigee.WebCertificate, Name: name}, parsed.Leaf.NotAfter, cert); err != nil {
		return err
	}
	s.mu.Lock()
	o.NewExpiry, o.publishedAt = parsed.Leaf.NotAfter, time.Now()
	s.mu.Unlock()
	s.log.Info("obtained a certificate from the public CA", "host", name, "dur", time.Since(began))
	return nil
}

// handleOrderError adds errWaitingForIssuer to an error that a change of the ACME account will resolve, and marks a lost
// account for replacement. shared is the entry from which the order's account was read.
func (s *Issuer) handleOrderError(err error, account *acme.Account, shared *perigee.WebEntry) error {
	current := s.cfg.Gossip.View().Desired.Web[s.accountEntryName()]
	accountChanged := current != nil && current.Version != shared.Version
	if accountChanged || (account.Next != nil && acme.Refused(err)) {
		return fmt.Errorf("%w: the account key is being rotated: %w", errWaitingForIssuer, err)
	}

	if errors.Is(err, acme.ErrAccountLost) {
		s.log.Warn("ACME account lost; creating a new one", "err", err)
		s.rejectedACMEAccountVersion.Store(shared.Version)
		return fmt.Errorf("%w: the account is being replaced: %w", errWaitingForIssuer, err)
	}
	return err
}

// latestRenewal returns when a certificate is renewed at the latest, even if the CA suggests waiting longer. Every
// gateway can compute it, and so notices a renewal that is overdue.
func latestRenewal(shared time.Time, leaf *x509.Certificate) time.Time {
	return clustertime.Later(acme.LastThird(leaf), earliestRenewal(shared, leaf))
}

// earliestRenewal returns the earliest time at which a newly shared certificate may be renewed. This prevents a renewal
// loop when a wrong clock makes every new certificate look almost expired.
func earliestRenewal(shared time.Time, leaf *x509.Certificate) time.Time {
	return shared.Add(min(leaf.NotAfter.Sub(leaf.NotBefore)/6, 24*time.Hour))
}

// otherIssuerIsOrdering reports whether another issuer is ordering any of the names, or has just obtained a
// certificate that gossip has not delivered yet.
func (s *Issuer) otherIssuerIsOrdering(ctx context.Context, names ...string) bool {
	for _, all := range queryIssuers(ctx, s, ordersMethod, peercall.None{}) {
		pending := func(name string) bool { return all[name].Running || all[name].NewExpiry.After(s.knownExpiry(name)) }
		if slices.ContainsFunc(names, pending) {
			return true
		}
	}
	return false
}

// knownExpiry returns when the certificate in this node's View expires, or the zero time if there is none.
func (s *Issuer) knownExpiry(name string) time.Time {
	if e := s.cfg.Gossip.View().Desired.Web[perigee.WebName{Item: perigee.WebCertificate, Name: name}]; e != nil {
		return e.Expires
	}
	return time.Time{}
}

// minTime returns the earlier of two times.
func minTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
