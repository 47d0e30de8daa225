//go:build linux

package lab

import (
	"container/heap"
	"time"
)

// inFlightPacket is a packet that the switch holds until its delivery time.
type inFlightPacket struct {
	deliverAt      time.Time
	seq            uint64 // breaks ties in sending order
	data           *[]byte
	link           *link
	to             *switchPort
	latencyElapsed bool // the latency has elapsed, and only the receiver's bandwidth limit remains
}

// packetQueue is a heap of packets ordered by delivery time.
type packetQueue []inFlightPacket

func (w packetQueue) Len() int { return len(w) }
func (w packetQueue) Less(i, j int) bool {
	if !w[i].deliverAt.Equal(w[j].deliverAt) {
		return w[i].deliverAt.Before(w[j].deliverAt)
	}
	return w[i].seq < w[j].seq
}
func (w packetQueue) Swap(i, j int) { w[i], w[j] = w[j], w[i] }

// Push and Pop are for package heap only.
func (w *packetQueue) Push(x any) { *w = append(*w, x.(inFlightPacket)) }

func (w *packetQueue) Pop() any {
	last := len(*w) - 1
	t := (*w)[last]
	(*w)[last] = inFlightPacket{}
	*w = (*w)[:last]
	return t
}

var _ heap.Interface = (*packetQueue)(nil)
