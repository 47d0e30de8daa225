package replica

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// leaseLink renews and ends the leases of all groups between this Host and one peer, in both directions; see lease.go.
type leaseLink struct {
	clock *leaseClock

	mu sync.Mutex // guards the fields below

	// This Host as a voter. The times are those of leaseClock.atLeast.
	epoch       uint32
	peerStamp   time.Duration // from the peer's last ping
	peerStampAt time.Duration // when that arrived
	boundUntil  time.Duration // when the grants of earlier epochs and processes have expired

	// This Host as a leader.
	peerEpoch uint32 // 0 until the peer has sent one
	// generation counts the changes of peerEpoch. A grant ends with its generation, so a late ping cannot revive it.
	generation uint64
	echoed     time.Duration // the timestamp in the peer's last ping, from leaseClock.atMost
}

// leasePing follows the marks in the payload of a ping, in big-endian order.
type leasePing struct {
	// Echo is the receiver's last Stamp, unmodified. The estimate of type echo would keep advancing in a one-way partition.
	Stamp, Echo time.Duration
	// PeerEpoch is the receiver's last Epoch. It acknowledges that the sender relies on no other.
	Epoch, PeerEpoch uint32
}

func newLeaseLink(clock *leaseClock) *leaseLink {
	return &leaseLink{clock: clock, epoch: newEpoch(), boundUntil: promiseTime}
}

func newEpoch() uint32 { return 1 + rand.Uint32N(math.MaxUint32) }

func (l *leaseLink) appendPing(payload []byte) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	ping := leasePing{Stamp: l.clock.atMost(), Echo: l.peerStamp, Epoch: l.epoch, PeerEpoch: l.peerEpoch}
	payload, _ = binary.Append(payload, binary.BigEndian, ping) // it has a fixed size
	return payload
}

// notePing takes the whole payload of a ping, and reports whether the peer's epoch has changed.
func (l *leaseLink) notePing(payload []byte) (changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var ping leasePing
	if _, err := binary.Decode(payload[min(len(payload), 2*markBytes):], binary.BigEndian, &ping); err != nil {
		return false
	}
	l.peerStamp, l.peerStampAt = ping.Stamp, l.clock.atLeast()
	if ping.PeerEpoch == l.epoch {
		l.boundUntil = 0
	}
	changed = ping.Epoch != l.peerEpoch
	if changed {
		l.generation++
	}
	l.peerEpoch, l.echoed = ping.Epoch, ping.Echo
	return changed
}

func (l *leaseLink) peerState() (epoch uint32, generation uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peerEpoch, l.generation
}

// isRenewed reports whether the peer's grants of a generation hold now.
func (l *leaseLink) isRenewed(generation uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	age := l.clock.atMost() - l.echoed
	return generation == l.generation && age >= 0 && age < leaseTime
}

// isCurrent reports whether an epoch is this Host's present one.
func (l *leaseLink) isCurrent(epoch uint32) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return epoch == l.epoch
}

// end replaces an epoch. It returns false if that has happened already.
func (l *leaseLink) end(epoch uint32) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if epoch != l.epoch {
		return false
	}
	l.epoch, l.boundUntil = newEpoch(), l.peerStampAt+promiseTime
	return true
}

// isBound reports whether the peer may still rely on a grant of an earlier epoch or process.
func (l *leaseLink) isBound() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.clock.atLeast() < l.boundUntil
}
