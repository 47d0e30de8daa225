package peerlink

import (
	"encoding/binary"
	"hash/fnv"
	"time"

	"github.com/perigee-edge/perigee"
)

// This file encodes the QUIC datagrams that nodes exchange. The package comment describes their format.

// The types of datagrams.
const (
	datagramPing    = 1
	datagramPong    = 2
	datagramForward = 3 // to a relay; names the destination
	datagramDeliver = 4 // from a relay; names the source
)

// The flags of pings, pongs and route probes.
const (
	flagHandedOver   = 1 << iota // another process has taken over from the sender
	flagBehindNAT                // the sender can connect to peers that cannot connect to it
	flagRouteActive              // the sender uses a detour to the receiver
	flagCannotDialIn             // the sender cannot connect to the receiver, although the receiver has connected to it
	flagOpenStreams              // the sender has open streams on this connection
)

// relayedPacketSize is QUIC's minimum, and the size limit of membership packets. With its envelope, such a packet fits
// into a datagram; see packetSize.
const relayedPacketSize = 1200

// processID distinguishes the two processes of a node during an upgrade. It is their Config.ConnIDPrefix.
type processID [4]byte

// destinationProcess returns the prefix of a QUIC packet's destination connection ID. For the first packets of a
// connection and for other protocols, the result matches no process.
func destinationProcess(packet []byte) (p processID) {
	switch {
	case len(packet) < 10:
	case packet[0]&0x80 != 0:
		copy(p[:], packet[6:])
	case packet[0]&0x40 != 0:
		copy(p[:], packet[1:])
	}
	return p
}

// nodeKey is a hash that names a node in an envelope, which has no room for a long ID. A collision could only misdirect
// packets, because the connection inside authenticates both ends.
type nodeKey uint64

func keyOf(id perigee.NodeID) nodeKey {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id)) // never fails
	return nodeKey(h.Sum64())
}

// pingMessage is a ping or a pong.
type pingMessage struct {
	kind, flags byte
	process     processID
}

func (m pingMessage) encode() []byte { return append([]byte{m.kind, m.flags}, m.process[:]...) }

func decodePing(b []byte) (m pingMessage, ok bool) {
	if len(b) < 6 || (b[0] != datagramPing && b[0] != datagramPong) {
		return m, false
	}
	return pingMessage{b[0], b[1], processID(b[2:])}, true
}

// envelope is a packet on its way through a relay.
type envelope struct {
	kind     byte
	node     nodeKey
	from, to processID
	packet   []byte
}

const envelopeHeaderSize = 17

func (e envelope) encode() []byte {
	b := append(make([]byte, 0, envelopeHeaderSize+len(e.packet)), e.kind)
	b = binary.BigEndian.AppendUint64(b, uint64(e.node))
	return append(append(append(b, e.from[:]...), e.to[:]...), e.packet...)
}

// decodeEnvelope returns an envelope whose packet refers to b.
func decodeEnvelope(b []byte) (e envelope, ok bool) {
	size := len(b) - envelopeHeaderSize
	validSize := size >= 1 && size <= relayedPacketSize
	if !validSize || (b[0] != datagramForward && b[0] != datagramDeliver) {
		return e, false
	}
	return envelope{b[0], nodeKey(binary.BigEndian.Uint64(b[1:])), processID(b[9:]), processID(b[13:]), b[envelopeHeaderSize:]}, true
}

// These types continue those of reachability probes, whose prefix is already reserved among the packets.
const (
	routeProbeRequest = 3
	routeProbeReply   = 4
)

// routeProbe tests the whole path through a relay and measures its round-trip time.
type routeProbe struct {
	kind, flags byte
	sentAt      time.Duration // on the requester's clock; the reply repeats it
}

func (p routeProbe) encode() []byte {
	return binary.BigEndian.AppendUint64(append([]byte(probeMagic), p.kind, p.flags), uint64(p.sentAt))
}

func decodeRouteProbe(b []byte) (p routeProbe, ok bool) {
	if !isProbe(b) || len(b) < len(probeMagic)+10 {
		return p, false
	}
	b = b[len(probeMagic):]
	p = routeProbe{b[0], b[1], time.Duration(binary.BigEndian.Uint64(b[2:]))}
	return p, p.kind == routeProbeRequest || p.kind == routeProbeReply
}
