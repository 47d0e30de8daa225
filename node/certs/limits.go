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
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

// These are Let's Encrypt's limits. See validation.go for the one on failed validations.
const (
	maxCertsPerWeek = 5 // for one name
	week            = 7 * 24 * time.Hour

	maxAccountOrders     = 300
	accountOrderWindow   = 3 * time.Hour
	letsEncryptDirectory = "https://acme-v02.api.letsencrypt.org/directory"
)

// orderHistory is a name's recent history. It is shared, so that the limits apply across issuers and restarts.
type orderHistory struct {
	OrderTimes        []time.Time `json:"made"`             // in the last week
	FailedValidations []time.Time `json:"failed,omitempty"` // in the last hour

	// FirstOrder is the latest order that was placed while the name had no certificate from this CA. It has failed, or is older than
	// a week, unless OrderTimes has it too.
	FirstOrder time.Time `json:"first,omitzero"`
}

// postponedError means that an order was not placed because of a limit.
type postponedError struct {
	until  time.Time
	reason string
}

func (e *postponedError) Error() string {
	return fmt.Sprintf("waiting until %s to stay within the CA's limits, because %s", e.until.UTC().Format(time.DateTime+" MST"), e.reason)
}

// followsLimits reports whether the cluster's CA is the one whose limits are known. Others are left to enforce their own.
func (s *Issuer) followsLimits() bool { return s.acmeDirectoryURL() == s.limitedDirectory }

func (s *Issuer) sharedHistory(view *perigee.View, name string) (history orderHistory, err error) {
	if e := view.Desired.Web[perigee.WebName{Item: perigee.WebOrders, Name: name}]; e != nil {
		if _, err := decryptEntry(s.cfg.Identity, e, &history); err != nil {
			return history, fmt.Errorf("read the order history of %s: %w", name, err)
		}
	}
	return history, nil
}

// loadHistory adds the shared history of a name to this issuer's, behind which the View may lag.
func (s *Issuer) loadHistory(name string, o *certOrder) error {
	shared, err := s.sharedHistory(s.cfg.Gossip.View(), name)

	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	o.recentOrders = slices.DeleteFunc(timesWithin(append(o.recentOrders, shared.OrderTimes...), week, now), o.lastFailedOrder.Equal)
	o.firstOrder = clustertime.Later(o.firstOrder, shared.FirstOrder)
	o.failedValidations = timesWithin(append(o.failedValidations, shared.FailedValidations...), failedValidationWindow, now)
	return err
}

func (s *Issuer) publishHistory(ctx context.Context, name string, o *certOrder) error {
	s.mu.Lock()
	history := orderHistory{
		OrderTimes:        slices.Clone(o.recentOrders),
		FailedValidations: slices.Clone(o.failedValidations),
		FirstOrder:        o.firstOrder,
	}
	s.mu.Unlock()
	return s.publishEncrypted(ctx, perigee.WebName{Item: perigee.WebOrders, Name: name}, time.Now().Add(week), &history)
}

// nextEarlyReplacement returns when a certificate may next be replaced before it is due. A CA whose certificates last
// less than a week cannot have a weekly limit, so their lifetime takes its place.
func nextEarlyReplacement(orders []time.Time, leaf *x509.Certificate) time.Time {
	return belowLimitAt(orders, maxCertsPerWeek, min(week, leaf.NotAfter.Sub(leaf.NotBefore)))
}

// countOrderWithinLimits records an order before it is placed, unless a limit postpones it.
func (s *Issuer) countOrderWithinLimits(ctx context.Context, name string, o *certOrder, isRenewal bool) (at time.Time, err error) {
	now := time.Now()
	var previewErr error
	if !isRenewal {
		previewErr = s.checkPreviewShare(s.cfg.Gossip.View(), name, now)
	}

	s.mu.Lock()
	err = s.checkLimitsLocked(o, isRenewal, now)
	if err == nil && !o.operatorWaits {
		err = previewErr
	}
	if err != nil {
		s.mu.Unlock()
		return at, err
	}
	o.recentOrders, o.renewalRequested = append(o.recentOrders, now), false
	if !isRenewal {
		o.firstOrder = now
	}
	s.mu.Unlock()

	return now, s.publishHistory(ctx, name, o)
}

func (s *Issuer) checkLimitsLocked(o *certOrder, isRenewal bool, now time.Time) error {
	if now.Before(belowLimitAt(o.recentOrders, maxOrdersPerDay, orderLimitWindow)) {
		return errWaitingForIssuer // claimIfDueLocked reports it
	}
	if o.operatorWaits {
		return nil
	}
	if until := o.nextValidation(); now.Before(until) {
		return &postponedError{until, "the CA could not validate the name: check its DNS records and port 443"}
	}

	if isRenewal {
		return nil // it is exempt from the account's limit
	}

	// The issuers divide the account's orders. A third is kept for hosts that are likely to get a certificate.
	share := maxAccountOrders / max(1, len(availableIssuers(s.cfg.Gossip.View())))
	if o.failures > 0 && !o.validation.changed {
		share -= share / 3
	}
	if until := belowLimitAt(s.accountOrders, max(1, share), accountOrderWindow); now.Before(until) {
		return &postponedError{until, "many certificates were ordered in the last three hours"}
	}
	return nil
}

// nextValidation returns when the allowance has room for another failed validation.
func (o *certOrder) nextValidation() time.Time {
	return belowLimitAt(o.failedValidations, o.validation.allowance(), failedValidationWindow)
}

// countAccountOrder counts an order against the account's limit.
func (s *Issuer) countAccountOrder(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.followsLimits() {
		s.accountOrders = timesWithin(append(s.accountOrders, now), accountOrderWindow, now)
	}
}

// uncountFailedOrder removes a failed order from the count, unless it may have used up a certificate. A requested renewal
// stays pending.
func (s *Issuer) uncountFailedOrder(ctx context.Context, name string, o *certOrder, at time.Time, renewalRequested bool, cause error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), issuerQueryTimeout)
	defer cancel()

	// Let's Encrypt counts a certificate that never arrived. At a CA that is merely slow, counting those would keep the
	// name waiting for days after the CA has recovered.
	staysCounted := errors.Is(cause, acme.ErrNotDelivered) && s.followsLimits()

	s.mu.Lock()
	if !staysCounted {
		o.recentOrders, o.lastFailedOrder = slices.DeleteFunc(o.recentOrders, at.Equal), at
	}
	o.renewalRequested = o.renewalRequested || renewalRequested
	s.mu.Unlock()

	if err := s.publishHistory(ctx, name, o); err != nil {
		s.log.Debug("failed to share the result of a certificate order", "host", name, "err", err)
	}
}

// belowLimitAt returns from when on fewer than limit of the sorted times lie within the window.
func belowLimitAt(times []time.Time, limit int, window time.Duration) time.Time {
	if len(times) < limit {
		return time.Time{}
	}
	return times[len(times)-limit].Add(window)
}

// timesWithin returns the times within a window before now, sorted and deduplicated.
func timesWithin(times []time.Time, window time.Duration, now time.Time) []time.Time {
	times = slices.DeleteFunc(times, func(at time.Time) bool { return now.Sub(at) > window })
	slices.SortFunc(times, time.Time.Compare)
	return slices.CompactFunc(times, time.Time.Equal)
}
