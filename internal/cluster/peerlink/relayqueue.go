package peerlink

import "slices"

const (
	flowsPerQueue = 16

	// A queue holds at most maxQueuedPackets. Once all queues together hold maxQueuedPacketsTotal, which is about 10 MiB,
	// each may still hold minQueuedPackets, so that congested neighbors cannot starve the others.
	minQueuedPackets      = 16
	maxQueuedPackets      = 1024
	maxQueuedPacketsTotal = 8192
)

// queuedPacket is an encoded envelope, and the process of the neighbor that should receive it.
type queuedPacket struct {
	datagram []byte
	process  processID
}

// fairQueue holds the packets for one neighbor. It serves the connections inside them in turn, so that a large body does
// not delay small requests and probes. It is not safe for concurrent use.
type fairQueue struct {
	flows  [flowsPerQueue][]queuedPacket
	length int
	next   int
}

// flowOf hashes the random part of a packet's connection ID. Handshakes, probes and membership packets share flow 0.
func flowOf(packet []byte) int {
	if len(packet) < 6 || packet[0]&0xc0 != 0x40 {
		return 0
	}
	return 1 + int(packet[5])%(flowsPerQueue-1)
}

// push adds a packet. If the queue already has limit packets, it drops the oldest of the longest flow and returns false.
func (q *fairQueue) push(flow int, p queuedPacket, limit int) (grew bool) {
	if grew = q.length < limit; !grew {
		q.remove(slices.IndexFunc(q.flows[:], func(f []queuedPacket) bool { return len(f) == q.longest() }))
	}
	q.flows[flow] = append(q.flows[flow], p)
	q.length++
	return grew
}

func (q *fairQueue) longest() (n int) {
	for _, f := range q.flows {
		n = max(n, len(f))
	}
	return n
}

// pop removes the next packet. The queue must not be empty.
func (q *fairQueue) pop() queuedPacket {
	for {
		if q.next = (q.next + 1) % flowsPerQueue; len(q.flows[q.next]) > 0 {
			return q.remove(q.next)
		}
	}
}

func (q *fairQueue) remove(flow int) queuedPacket {
	f := q.flows[flow]
	p := f[0]
	f[0], q.flows[flow] = queuedPacket{}, f[1:]
	q.length--
	return p
}
