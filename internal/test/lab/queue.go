package lab

import (
	"container/heap"
	"time"
)

// transit is a packet in flight.
type transit struct {
	due     time.Time
	seq     uint64 // breaks ties in sending order
	data    *[]byte
	way     *link
	to      *port
	arrived bool // the latency has elapsed, and only the receiver's bandwidth limit remains
}

// packetQueue is a heap of packets ordered by delivery time.
type packetQueue []transit

func (w packetQueue) Len() int { return len(w) }
func (w packetQueue) Less(i, j int) bool {
	if !w[i].due.Equal(w[j].due) {
		return w[i].due.Before(w[j].due)
	}
	return w[i].seq < w[j].seq
}
func (w packetQueue) Swap(i, j int) { w[i], w[j] = w[j], w[i] }

// Push and Pop are for package heap only.
func (w *packetQueue) Push(x any) { *w = append(*w, x.(transit)) }

func (w *packetQueue) Pop() any {
	last := len(*w) - 1
	t := (*w)[last]
	(*w)[last] = transit{}
	*w = (*w)[:last]
	return t
}

var _ heap.Interface = (*packetQueue)(nil)
