package certs

import (
	"context"
	"errors"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/internal/test/member"
)

func TestFailedValidationsLeaveRoomForCorrectDNSRecord(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	var correct atomic.Bool
	ca := acmetest.NewCA(t)
	ca.Ask = func(_, _, _ string) error {
		if !correct.Load() {
			return errors.New("another server answered")
		}
		return nil
	}
	client, err := acme.New(acme.Config{Directory: ca.Directory()})
	if err != nil {
		t.Fatal(err)
	}

	c := member.New(t, "shop.example")
	s := newSite(t, c, c.First, client)
	s.issuer.resolve = func(context.Context, string) (freshdns.Answer, error) {
		if !correct.Load() {
			return freshdns.Answer{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, TTL: ttl}, nil
		}
		return freshdns.Answer{Addrs: []netip.Addr{s.Member.Addr.Addr()}}, nil
	}
	s.Start(s.issuer.Run, s.follow)
	s.declare("a", perigee.Policy{})

	const host = "a.shop.example"
	member.Wait(t, time.Minute, "the failures are shared", func() bool {
		history, _ := s.issuer.sharedHistory(s.View(), host)
		return len(history.FailedValidations) == 2 && !s.issuer.orderSnapshot()[host].Running
	})

	failedAt := s.issuer.orderSnapshot()[host].failedValidations[0]

	// A new process takes up the count.
	restarted := &certOrder{}
	for range 5 {
		err = s.issuer.orderIfDue(t.Context(), host, restarted, nil)
	}
	if n := ca.Orders(host); n != maxFailedValidations-2 || !errors.As(err, new(*postponedError)) {
		t.Errorf("%d failed validations, and then %v", n, err)
	}

	correct.Store(true)
	s.issuer.watchDNS(t.Context(), host, time.Now().Add(minLookupInterval))
	s.shared(host, 0, "fra-1") // sooner than firstValidationRetry
	if time.Since(failedAt) < ttl {
		t.Error("the order was retried while the CA had the old answer in its cache")
	}
}

func TestRotatingAddressesCauseFewRetries(t *testing.T) {
	var v validationState
	retries := func(pointsHere bool) (n int) {
		for i := range byte(100) {
			if v.observe(freshdns.Answer{Addrs: []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, i})}}, pointsHere) {
				n++
			}
		}
		return n
	}

	if elsewhere, here := retries(false), retries(true); elsewhere != maxForeignChanges || here != 1 {
		t.Errorf("%d retries at the old provider, and %d after the move", elsewhere, here)
	}
}
