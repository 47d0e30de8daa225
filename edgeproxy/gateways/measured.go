package gateways

import (
	"net/netip"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

// This file tracks round-trip times to client networks, using the measurements that TCP and QUIC already make. A
// network is an IPv4 /24 or an IPv6 /48, as in DNS (RFC 7871). The table has a fixed size and uses 2Q eviction (Johnson
// and Shasha, VLDB 1994), so a flood of one-time networks does not evict frequent ones. The package does no I/O and
// starts no goroutines.

const (
	maxNetworks        = 4096             // capacity of the table
	minSamplesToReport = 3                // samples needed before an RTT is reported
	maxSampleAge       = 6 * time.Hour    // an entry expires after this long without a sample
	newSampleWeight    = 0.25             // weight of a new sample in the moving average
	maxPlausibleRTT    = 10 * time.Second // larger samples indicate an outage and are ignored
)

// RoundTrips holds the round-trip times from one node to client networks. It is safe for concurrent use.
type RoundTrips struct {
	mu           sync.Mutex // guards nets
	rttByNetwork networkCache
}

// networkCache hides an *lru.TwoQueueCache, whose generic code every importer of this package would otherwise compile again.
type networkCache interface {
	Add(netip.Prefix, networkRTT)
	Get(netip.Prefix) (networkRTT, bool)
	Peek(netip.Prefix) (networkRTT, bool)
	Keys() []netip.Prefix
	Len() int
}

type networkRTT struct {
	rtt          time.Duration
	samples      int
	lastSampleAt time.Time
}

// NewRoundTrips makes an empty table.
func NewRoundTrips() *RoundTrips {
	nets, err := lru.New2Q[netip.Prefix, networkRTT](maxNetworks)
	if err != nil { // only an invalid size fails
		panic(err)
	}
	return &RoundTrips{rttByNetwork: nets}
}

// ClientNetwork returns the network of a client. It returns false for addresses that are not public.
func ClientNetwork(a netip.Addr) (netip.Prefix, bool) {
	a = a.Unmap().WithZone("")
	if !a.IsGlobalUnicast() || a.IsPrivate() {
		return netip.Prefix{}, false
	}
	bits := 24
	if a.Is6() {
		bits = 48
	}
	p, err := a.Prefix(bits)
	return p, err == nil
}

// Observe records the round-trip time of one connection.
func (t *RoundTrips) Observe(client netip.Addr, rtt time.Duration, now time.Time) {
	n, ok := ClientNetwork(client)
	if !ok || rtt <= 0 || rtt > maxPlausibleRTT {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e, known := t.rttByNetwork.Get(n)
	if known && now.Sub(e.lastSampleAt) <= maxSampleAge {
		e.rtt += time.Duration(newSampleWeight * float64(rtt-e.rtt))
	} else {
		e = networkRTT{rtt: rtt}
	}
	e.samples, e.lastSampleAt = e.samples+1, now
	t.rttByNetwork.Add(n, e)
}

// Figures returns the round-trip time in microseconds for each network with enough recent samples.
func (t *RoundTrips) Figures(now time.Time) map[netip.Prefix]uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[netip.Prefix]uint32{}
	for _, p := range t.rttByNetwork.Keys() {
		if e, _ := t.rttByNetwork.Peek(p); e.samples >= minSamplesToReport && now.Sub(e.lastSampleAt) <= maxSampleAge {
			out[p] = uint32(max(1, e.rtt.Microseconds()))
		}
	}
	return out
}
