package certs

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// An issuer that cannot reach the CA asks the next issuer in a name's rendezvous order to take the name over. That one
// passes it on in turn if it has the same problem. A takeover expires unless it is repeated, so the name returns to its
// issuer without further messages.
const (
	maxUnreachableBackoff = 2 * time.Minute // between attempts while the CA is unreachable
	takeoverDuration      = 5 * time.Minute
	takeoverTimeout       = 5 * time.Second
)

// errCAUnreachable means that this node got no response from the CA.
var errCAUnreachable = errors.New("cannot reach the CA")

// caFailure is the result of the latest attempt to reach the CA, if that failed.
type caFailure struct {
	err       error
	since, at time.Time
}

// checkCA returns errCAUnreachable if the CA does not respond. An order would need minutes to find that out if a firewall
// drops the packets.
func (s *Issuer) checkCA(ctx context.Context) error {
	err := s.acmeClient.Load().Ping(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.caFailure = caFailure{}
		return nil
	}
	now := time.Now()
	if now.Sub(s.caFailure.at) > takeoverDuration {
		s.caFailure.since = now
	}
	s.caFailure.err, s.caFailure.at = err, now
	return fmt.Errorf("%s %w: %w", s.self(), errCAUnreachable, err)
}

// CAProblem describes why this issuer cannot reach the CA, and since when. The text is empty if there is no such problem.
func (s *Issuer) CAProblem(now time.Time) (text string, since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.caFailure.at) > takeoverDuration {
		return "", time.Time{}
	}
	var takers []perigee.NodeID
	stuck := false
	for name, o := range s.orders {
		switch {
		case o.TakenOverBy != "":
			takers = append(takers, o.TakenOverBy)
		case o.Error != "" && name != s.acmeDirectoryURL() && now.Before(o.NextAttempt):
			stuck = true
		}
	}
	slices.Sort(takers)
	consequence := fmt.Sprintf("its hosts were handed to %v", slices.Compact(takers))
	if stuck || len(takers) == 0 {
		consequence = "some hosts may get no new certificate"
	}
	return fmt.Sprintf("issuer %s cannot reach the CA (%v), so %s: allow outgoing HTTPS from %[1]s to the CA, and check its DNS and proxy settings",
		s.self(), s.caFailure.err, consequence), s.caFailure.since
}

// handOver asks the issuers after this one to take a name over, and records the first that agrees. Issuers of earlier
// releases do not know the endpoint, and so decline.
func (s *Issuer) handOver(ctx context.Context, name string, o *certOrder) {
	s.mu.Lock()
	query := url.Values{"name": {name}, "renew": {fmt.Sprint(o.renewalRequested)}}
	s.mu.Unlock()
	var taker perigee.NodeID
	for _, id := range issuersAfter(s.cfg.Gossip.View(), name, s.self()) {
		_, err := takeoverMethod.Send(ctx, s.cfg.Control(id), query)
		if err == nil {
			taker = id
			break
		}
		s.log.Debug("issuer did not take over a host", "host", name, "peer", id, "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o.TakenOverBy, o.renewalRequested = taker, o.renewalRequested && taker == ""
}

// issuersAfter returns the issuers that follow self in a name's rendezvous order. All of them are within its residency.
func issuersAfter(view *perigee.View, name string, self perigee.NodeID) (after []perigee.NodeID) {
	passed := false
	for left := availableIssuers(view); ; {
		id := chooseIssuer(view, name, left)
		if id == "" {
			return after
		}
		if passed {
			after = append(after, id)
		}
		passed = passed || id == self
		left = slices.DeleteFunc(left, func(other perigee.NodeID) bool { return other == id })
	}
}

// takeOver makes this issuer order a name for the next takeoverDuration.
func (s *Issuer) takeOver(name string, renew bool) error {
	view := s.cfg.Gossip.View()
	if !s.cfg.Identity.Claims().HasRole(perigee.RoleIssuer) || !slices.Contains(s.namesNeedingCerts(view), name) || !s.mayIssue(view, name) {
		return fmt.Errorf("take over %.300q: %s orders no certificate for this name", name, s.self())
	}
	s.mu.Lock()
	o := s.orders[name]
	if o == nil {
		o = &certOrder{}
		s.orders[name] = o
	}
	o.takenOverUntil = time.Now().Add(takeoverDuration)
	if renew {
		o.renewalRequested, o.NextAttempt = true, time.Time{}
	}
	s.mu.Unlock()
	s.checkSoon()
	return nil
}

// mayIssue reports whether this node is within the residency of a name.
func (s *Issuer) mayIssue(view *perigee.View, name string) bool {
	return slices.Contains(availableIssuers(view), s.self()) && chooseIssuer(view, name, []perigee.NodeID{s.self()}) != ""
}

// isInCharge reports whether this issuer is responsible for a name or has taken it over.
func (s *Issuer) isInCharge(view *perigee.View, name string) bool {
	s.mu.Lock()
	o := s.orders[name]
	takenOver := o != nil && time.Now().Before(o.takenOverUntil)
	s.mu.Unlock()
	return s.responsibleIssuer(view, name) == s.self() || (takenOver && s.mayIssue(view, name))
}
