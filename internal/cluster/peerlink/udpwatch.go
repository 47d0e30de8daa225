package peerlink

import (
	"context"
	"net/netip"
	"time"
)

// watchUDP probes a peer until its TCP fallback ends, and retries UDP as soon as the probes begin to be answered. Otherwise the
// fallback would outlast its cause by up to maxUDPBackoff, for example if TCP happened to connect first at the end of a
// partition. A probe is only a hint, because a path may pass it and still drop QUIC.
func (l *Link) watchUDP(addr netip.AddrPort) {
	ctx, cancel := context.WithCancel(l.runCtx)
	defer cancel()
	backoff, ok := l.tcpFallbacks.setWatch(addr, cancel)
	if !ok {
		return
	}
	// The first pause grows if the transport flaps.
	for pause, answered := backoff/10, false; ; pause = l.cfg.UDPRetryInterval / 5 {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		before := answered
		if answered = l.reachabilityProber.probeUDP(ctx, addr) == nil; answered && !before {
			l.tcpFallbacks.retryUDPSoon(addr, time.Now())
			l.retryUDP()
		}
	}
}

// setWatch arranges for stop to be called when addr no longer uses TCP. It reports whether addr uses TCP now.
func (p *fallbackTable) setWatch(addr netip.AddrPort, stop func()) (udpBackoff time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.byAddr[addr]
	if q == nil || !q.useTCP {
		return 0, false
	}
	q.endWatch()
	q.stopWatch = stop
	return q.udpBackoff, true
}

func (q *fallbackState) endWatch() {
	if q.stopWatch != nil {
		q.stopWatch()
	}
}
