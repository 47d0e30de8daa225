package certs

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	rfc8555 "github.com/mholt/acmez/v3/acme"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// A host is often deployed before its DNS record exists, and Let's Encrypt allows five failed validations an hour. After
// a failure, the issuer therefore watches the record and retries when it changes. Retries that nothing prompted leave
// some of the five for that moment. An order never waits for the cluster's own address, which a CDN would hide.
const (
	maxFailedValidations   = 5
	failedValidationWindow = time.Hour
	firstValidationRetry   = 90 * time.Second
	caCacheTime            = time.Minute // the longest that Let's Encrypt keeps a DNS answer
	maxForeignChanges      = 3           // some providers rotate addresses forever

	minLookupInterval    = issuerCheckInterval * 3 / 4 // so that each regular check looks the name up
	dnsLookupTimeout     = 10 * time.Second
	maxConcurrentLookups = 32
)

// Challenge types, besides acme.TypeHTTP and acme.TypeTLS.
const (
	challengeDNS        = rfc8555.ChallengeTypeDNS01 // through the name server in acme_dns
	challengeBuiltinDNS = "built-in dns-01"
)

// validationState is what an issuer knows about a name whose validation has failed. It is zero otherwise.
type validationState struct {
	failedType     string          // the challenge type that failed last
	retries        int             // since the DNS answer last changed
	answer         freshdns.Answer // the latest
	pointsHere     bool            // the answer has only addresses of members
	changed        bool            // the answer has changed since the last attempt
	cachedUntil    time.Time       // the CA may use the answer of the failed validation until then
	foreignChanges int
	nextLookup     time.Time
	lookingUp      bool
}

// allowance returns how many failed validations an hour the next attempt may bring about.
func (v *validationState) allowance() int {
	switch {
	case v.pointsHere:
		return maxFailedValidations
	case v.changed:
		return maxFailedValidations - 1
	}
	return maxFailedValidations - 2
}

// nextDelay returns the time until the next retry, unless the DNS answer changes first.
func (v *validationState) nextDelay() time.Duration {
	delay := min(firstValidationRetry<<(2*min(v.retries, 4)), maxOrderBackoff)
	v.retries++
	return delay
}

// observe records a DNS answer, and reports whether it is worth another attempt.
func (v *validationState) observe(answer freshdns.Answer, pointsHere bool) bool {
	before, pointedHere := v.answer, v.pointsHere
	v.answer, v.pointsHere = answer, pointsHere

	// GeoDNS and CDNs vary their addresses without any change by the owner.
	overlaps := slices.ContainsFunc(answer.Addrs, func(a netip.Addr) bool { return slices.Contains(before.Addrs, a) })
	samePlace := pointsHere == pointedHere && (pointsHere || overlaps)
	if len(answer.Addrs) == 0 || (samePlace && answer.Via == before.Via) {
		return false
	}

	if !pointsHere {
		v.foreignChanges++
		if v.foreignChanges > maxForeignChanges {
			return false
		}
	}
	v.changed, v.retries = true, 0
	return true
}

// challengeTypes returns the challenge types for a name, in the order in which to try them.
func (v *validationState) challengeTypes(client *acme.Client, view *perigee.View, name string) []string {
	if manifest.IsWildcard(name) {
		return []string{wildcardChallenge(client, view, name)}
	}

	types := []string{acme.TypeTLS, acme.TypeHTTP}
	if v.changed && !v.pointsHere {
		slices.Reverse(types) // a CDN passes on only HTTP
	}
	if v.changed {
		return types // dns-01 does not depend on the host's addresses
	}
	if client.Config().DNS != nil {
		types = slices.Insert(types, 0, challengeDNS)
	}

	// The allowance may have cut the last attempt short.
	next := slices.Index(types, v.failedType) + 1
	return slices.Concat(types[next:], types[:next])
}

// placeOrder tries the challenge types in turn, as far as the allowance goes. An operator's request tries them all.
func (s *Issuer) placeOrder(ctx context.Context, account *acme.Account, name string, replaces *x509.Certificate, o *certOrder) (*acme.Certificate, error) {
	client := s.acmeClient.Load()
	s.mu.Lock()
	types, allowance := o.validation.challengeTypes(client, s.cfg.Gossip.View(), name), o.validation.allowance()
	requested := o.operatorWaits
	o.validation.changed, o.operatorWaits = false, false
	s.mu.Unlock()

	// Later answers are compared with the one from before the validation, so that no change goes unnoticed.
	var answer freshdns.Answer
	var lookupErr error
	lookedUp := make(chan struct{})
	s.wg.Go(func() {
		defer close(lookedUp)
		answer, lookupErr = s.lookUp(ctx, name)
	})

	var failures error
	for _, challengeType := range types {
		cert, err := s.orderWith(ctx, account, name, replaces, challengeType)
		if err == nil {
			return cert, nil
		}
		if failures == nil {
			failures = err
		} else {
			failures = fmt.Errorf("%w; %s also failed: %w", failures, challengeType, err)
		}

		if errors.Is(err, acme.ErrNotDelivered) {
			return nil, err // the challenge has succeeded, so another type would only spend another certificate
		}
		problem, fromCA := errors.AsType[rfc8555.Problem](err)
		if ctx.Err() != nil || (fromCA && !isFailedValidation(err)) {
			break // the CA has refused the order itself
		}
		if !fromCA {
			continue // it may not offer this type, or the name is outside the zones of acme_dns
		}

		<-lookedUp
		s.mu.Lock()
		if lookupErr == nil {
			o.validation.answer, o.validation.pointsHere = answer, pointsAtMembers(s.cfg.Gossip.View(), answer)
		}
		o.validation.failedType, o.validation.cachedUntil = challengeType, time.Now().Add(timeInCACache(answer))
		o.failedValidations = timesWithin(append(o.failedValidations, time.Now()), failedValidationWindow, time.Now())
		exhausted := len(o.failedValidations) >= allowance && !requested
		s.mu.Unlock()

		// The HTTP and TLS challenges both need the host's address, so if the CA cannot resolve it, the other fails too.
		hasNoAddress := problem.Type == rfc8555.ProblemTypeDNS && challengeType != challengeDNS
		if exhausted || hasNoAddress {
			break
		}
	}
	return nil, failures
}

func (s *Issuer) orderWith(ctx context.Context, account *acme.Account, name string, replaces *x509.Certificate, challengeType string) (*acme.Certificate, error) {
	if replaces == nil {
		s.countAccountOrder(time.Now())
	}
	if challengeType == challengeBuiltinDNS {
		return s.orderWithBuiltinDNS(ctx, account, name, replaces)
	}
	return s.acmeClient.Load().OrderWithChallenge(ctx, account, name, replaces, challengeType)
}

// timeInCACache returns how long the CA may reuse a DNS answer. A retry within that time would waste a validation.
func timeInCACache(answer freshdns.Answer) time.Duration {
	if answer.TTL == 0 && len(answer.Addrs) > 0 {
		return caCacheTime
	}
	return min(answer.TTL, caCacheTime)
}

// isFailedValidation reports whether the CA has tried a challenge in vain.
func isFailedValidation(err error) bool {
	problem, ok := errors.AsType[rfc8555.Problem](err)
	return ok && problem.Resource != nil
}

// watchDNS starts a lookup of a name whose validation has failed, if one is due.
func (s *Issuer) watchDNS(ctx context.Context, name string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.orders[name]
	hasFailed := o.validation.failedType != "" || (o.Error != "" && len(o.failedValidations) > 0)
	isBusy := o.Running || o.validation.lookingUp
	if !hasFailed || isBusy || now.Before(o.validation.nextLookup) {
		return
	}

	o.validation.lookingUp, o.validation.nextLookup = true, now.Add(minLookupInterval)
	s.wg.Go(func() {
		answer, err := s.lookUp(ctx, name)

		s.mu.Lock()
		defer s.mu.Unlock()
		o.validation.lookingUp = false
		if err == nil && !o.Running && o.validation.observe(answer, pointsAtMembers(s.cfg.Gossip.View(), answer)) {
			o.NextAttempt = clustertime.Later(o.retryAfter, o.validation.cachedUntil)
			s.checkSoon()
		}
	})
}

// lookUp returns where a name points. For a wildcard, it asks about a host below it that the cluster serves.
func (s *Issuer) lookUp(ctx context.Context, name string) (freshdns.Answer, error) {
	select {
	case s.lookupSemaphore <- struct{}{}:
		defer func() { <-s.lookupSemaphore }()
	case <-ctx.Done():
		return freshdns.Answer{}, ctx.Err()
	}

	host := manifest.SampleHost(name)
	if d := s.cfg.Gossip.View().Desired; !d.HasHost(name) {
		hosts := slices.Sorted(d.Hosts())
		if i := slices.IndexFunc(hosts, func(host string) bool { return manifest.WildcardOf(host) == name }); i >= 0 {
			host = hosts[i]
		}
	}

	ctx, cancel := context.WithTimeout(ctx, dnsLookupTimeout)
	defer cancel()
	return s.resolve(ctx, host)
}

// resolvePublicHost looks a host up, unless its domain is reserved and so cannot be in the public DNS (RFC 2606).
func resolvePublicHost(ctx context.Context, host string) (freshdns.Answer, error) {
	if strings.HasSuffix(host, ".example") {
		return freshdns.Answer{}, nil
	}
	return freshdns.Resolver{}.Lookup(ctx, host)
}

// pointsAtMembers reports whether an answer has addresses, and all of them belong to the cluster.
func pointsAtMembers(view *perigee.View, answer freshdns.Answer) bool {
	own := map[netip.Addr]bool{}
	for _, p := range view.Observed.Nodes {
		own[p.Addr.Addr().Unmap()] = true
		for _, a := range ingress.GatewayAddrs(p) {
			own[a.Addr()] = true
		}
	}
	return len(answer.Addrs) > 0 && !slices.ContainsFunc(answer.Addrs, func(a netip.Addr) bool { return !own[a] })
}
