package lab

import "time"

// LinkConfig describes one direction of a link. The zero value is a reliable link with the latency between the
// nodes' regions.
type LinkConfig struct {
	RTT       time.Duration // twice this direction's latency; 0 = derive from the regions
	Jitter    time.Duration // maximum extra delay, uniformly distributed; packets stay in order
	Loss      float64       // share of the packets that get lost, 0 to 1
	Bandwidth int64         // bit/s; 0 = only the nodes' own limits apply
}

// link is a one-way connection between two nodes. It is guarded by network.mu.
type link struct {
	LinkConfig
	delay   time.Duration // one way
	line    shaper
	blocked bool
	flap    time.Duration // length of each up and down period; 0 = no flapping
	since   time.Time     // when the flapping began
	last    time.Time     // arrival time of the previous packet
}

// open reports whether packets get through now.
func (l *link) open(now time.Time) bool {
	if l.blocked {
		return false
	}
	return l.flap == 0 || now.Sub(l.since)/l.flap%2 == 1 // the link starts down
}

// shaper limits bandwidth by queueing packets. It is guarded by network.mu.
type shaper struct {
	rate  int64         // bit/s; 0 = unlimited
	queue time.Duration // packets that would wait longer than this are dropped
	free  time.Time     // when the last packet has left
}

// pass returns the departure time of a packet that arrives now, or false if the queue is full.
func (l *shaper) pass(now time.Time, bytes int) (time.Time, bool) {
	if l.rate == 0 {
		return now, true
	}
	start := now
	if l.free.After(now) {
		start = l.free
	}
	if start.Sub(now) > l.queue {
		return time.Time{}, false
	}
	l.free = start.Add(time.Duration(int64(bytes) * 8 * int64(time.Second) / l.rate))
	return l.free, true
}
