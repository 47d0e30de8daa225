package webcert

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
)

// order is the ordering state of a name that this node is responsible for.
type order struct {
	Running bool      `json:"running,omitempty"`
	Error   string    `json:"error,omitempty"` // why the last attempt failed
	Next    time.Time `json:"next,omitzero"`   // earliest time of the next attempt

	fails   int
	made    []time.Time // times of the orders in the last day, excluding failures
	forced  bool        // an operator requested a renewal that has not succeeded yet
	version uint64      // certificate version that renew applies to
	renew   time.Time   // when to renew the certificate
	asked   time.Time   // when to refresh the CA's renewal information
}

// dueLocked returns the time until an order is due. If it returns 0, it has marked the order as running.
func (s *Issuer) dueLocked(o *order, e *perigee.WebEntry, now time.Time) time.Duration {
	switch {
	case o.Running:
		return issuerEvery
	case now.Before(o.Next):
		return o.Next.Sub(now)
	case e != nil && !o.forced && o.version == e.Version && now.Before(o.renew) && now.Before(o.asked):
		return min(o.renew.Sub(now), o.asked.Sub(now))
	}
	if o.made = lastDay(o.made, now); len(o.made) >= orderDaily {
		o.Error = fmt.Sprintf("reached the limit of %d orders in a day: waiting", len(o.made))
		o.Next, o.forced = o.made[0].Add(orderSpan), false
		return o.Next.Sub(now)
	}
	o.Running = true
	return 0
}

// attempt runs one attempt and records its result.
func (s *Issuer) attempt(ctx context.Context, name string, o *order, f func(context.Context, *order) error) {
	ctx, cancel := context.WithTimeout(ctx, orderTime)
	defer cancel()
	err := f(ctx, o)
	s.mu.Lock()
	o.Running = false
	switch {
	case err == nil:
		o.Error, o.fails, o.Next = "", 0, time.Time{}
	case errors.Is(err, errBusy):
		o.Next = time.Now().Add(busyWait)
		if account := s.orders[s.directory()]; account != nil && account.Error != "" {
			o.Error = account.Error // the order is blocked by the account
		}
	case ctx.Err() == nil || errors.Is(ctx.Err(), context.DeadlineExceeded):
		o.fails++
		o.Error, o.Next = err.Error(), time.Now().Add(min(lastBackoff, firstBackoff<<min(o.fails-1, 10)))
		if wait := (*acme.Later)(nil); errors.As(err, &wait) {
			o.Next = latest(o.Next, wait.At)
		}
		s.log.Warn("ACME request failed; the cluster's own CA remains the fallback", "host", name, "err", err, "dur", time.Until(o.Next).Round(time.Second))
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// errBusy means that another issuer is ordering the certificate or that the account is not ready.
var errBusy = errors.New("waiting for another issuer")

// orderIfDue orders a certificate if there is none or the current one is due for renewal.
func (s *Issuer) orderIfDue(ctx context.Context, name string, o *order, e *perigee.WebEntry) error {
	var c acme.Certificate
	var old *x509.Certificate
	if e != nil {
		if ok, err := unseal(s.identity, e, &c); ok && err == nil {
			if cert, err := c.Parse(name); err == nil {
				old = cert.Leaf
			}
		}
		if old == nil && time.Now().Before(e.Expires) {
			return fmt.Errorf("the certificate shared by %s is not encrypted for this node", e.By)
		}
	}
	s.mu.Lock()
	asked := o.forced
	forced := asked || e != nil && leaked(s.gossip.View(), e)
	s.mu.Unlock()
	if old != nil && !forced {
		renew, again := s.client.Load().RenewAt(ctx, old)
		renew = latest(renew, earliestRenewal(e.Created, old))
		s.mu.Lock()
		o.version, o.renew, o.asked = e.Version, renew, again
		s.mu.Unlock()
		if time.Now().Before(renew) {
			return nil
		}
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.orderedElsewhere(ctx, name, s.directory()) || s.responsible(s.gossip.View(), name) != s.self() {
		return errBusy
	}
	if now := s.gossip.View().Desired.Web[perigee.WebName{Item: perigee.WebCertificate, Name: name}]; now != nil && (e == nil || now.Version != e.Version) {
		return nil // another issuer was faster
	}
	account, shared, err := s.account()
	if err != nil {
		return err
	}
	s.mu.Lock()
	if change := s.orders[s.directory()]; change != nil && change.Running {
		s.mu.Unlock()
		return errBusy // the account key may be rotated at any moment
	}
	s.mu.Unlock()
	counted, err := s.recordOrder(ctx, name, o)
	if err != nil {
		return err
	}
	began, replaces := time.Now(), old
	if c.From != s.directory() {
		replaces = nil
	}
	cert, err := s.client.Load().Order(ctx, account, name, replaces)
	if err != nil {
		s.refundOrder(ctx, name, o, counted, asked)
		now := s.gossip.View().Desired.Web[s.accountName()]
		if now != nil && now.Version != shared.Version || account.Next != nil && acme.Refused(err) {
			return fmt.Errorf("%w: the account key is being rotated: %w", errBusy, err)
		}
		if errors.Is(err, acme.ErrAccountLost) {
			s.log.Warn("ACME account lost; creating a new one", "err", err)
			s.lost.Store(shared.Version)
			return fmt.Errorf("%w: the account is being replaced: %w", errBusy, err)
		}
		return err
	}
	parsed, err := cert.Parse(name)
	if err != nil {
		return err
	}
	if err := s.share(ctx, perigee.WebName{Item: perigee.WebCertificate, Name: name}, parsed.Leaf.NotAfter, cert); err != nil {
		return err
	}
	s.log.Info("obtained a certificate from the public CA", "host", name, "dur", time.Since(began))
	return nil
}

// orderTimes is a name's order history for the last day. It is shared so that the daily limit applies across issuers.
type orderTimes struct {
	Made []time.Time `json:"made"`
}

// recordOrder records an order before it is placed. If the daily limit is reached, the order waits until dueLocked
// allows it.
func (s *Issuer) recordOrder(ctx context.Context, name string, o *order) (at time.Time, err error) {
	item := perigee.WebName{Item: perigee.WebOrders, Name: name}
	var shared orderTimes
	if e := s.gossip.View().Desired.Web[item]; e != nil {
		if _, err := unseal(s.identity, e, &shared); err != nil {
			return at, fmt.Errorf("read the order history of %s: %w", name, err)
		}
	}
	now := time.Now()
	s.mu.Lock()
	o.made = lastDay(append(o.made, shared.Made...), now) // the View may lag behind this node's last write
	if len(o.made) >= orderDaily {
		s.mu.Unlock()
		return at, errBusy
	}
	o.made, o.forced = append(o.made, now), false
	made := slices.Clone(o.made)
	s.mu.Unlock()
	return now, s.share(ctx, item, now.Add(orderSpan), &orderTimes{made})
}

// refundOrder removes a failed order from the daily count, because no certificate was issued and backoff already limits
// retries. A requested renewal stays pending.
func (s *Issuer) refundOrder(ctx context.Context, name string, o *order, at time.Time, asked bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), issuerTimeout)
	defer cancel()
	s.mu.Lock()
	o.made, o.forced = slices.DeleteFunc(o.made, at.Equal), o.forced || asked
	made := slices.Clone(o.made)
	s.mu.Unlock()
	if err := s.share(ctx, perigee.WebName{Item: perigee.WebOrders, Name: name}, time.Now().Add(orderSpan), &orderTimes{made}); err != nil {
		s.log.Debug("a failed order still counts toward the daily limit", "host", name, "err", err)
	}
}

// lastDay returns the times within the last day, sorted and deduplicated.
func lastDay(made []time.Time, now time.Time) []time.Time {
	made = slices.DeleteFunc(made, func(at time.Time) bool { return now.Sub(at) > orderSpan })
	slices.SortFunc(made, time.Time.Compare)
	return slices.CompactFunc(made, time.Time.Equal)
}

// earliestRenewal returns the earliest time at which a newly shared certificate may be renewed. This prevents a renewal
// loop when a wrong clock makes every new certificate look almost expired.
func earliestRenewal(shared time.Time, leaf *x509.Certificate) time.Time {
	return shared.Add(min(leaf.NotAfter.Sub(leaf.NotBefore)/6, 24*time.Hour))
}

// orderedElsewhere reports whether another issuer is ordering any of the names.
func (s *Issuer) orderedElsewhere(ctx context.Context, names ...string) bool {
	for _, o := range s.queryIssuers(ctx, "/web/orders") {
		var all map[string]order
		if json.Unmarshal(o, &all) == nil && slices.ContainsFunc(names, func(name string) bool { return all[name].Running }) {
			return true
		}
	}
	return false
}

// latest returns the later of two times.
func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
