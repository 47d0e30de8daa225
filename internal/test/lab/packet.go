package lab

import (
	"encoding/binary"
	"net/netip"
)

// packet is an IPv4 packet in wire format.
type packet []byte

const (
	protoTCP = 6
	protoUDP = 17

	minIPHeaderLen    = 20
	portsOffset       = 0 // offset of the source and destination ports in the transport header
	tcpChecksumOffset = 16
	udpChecksumOffset = 6
)

// valid reports whether the packet has a complete IPv4 header whose length fields match its size.
func (p packet) valid() bool {
	return len(p) >= minIPHeaderLen && p[0]>>4 == 4 && p.headerLen() >= minIPHeaderLen && p.headerLen() <= len(p) &&
		int(binary.BigEndian.Uint16(p[2:])) == len(p)
}

func (p packet) headerLen() int          { return int(p[0]&15) * 4 }
func (p packet) proto() byte             { return p[9] }
func (p packet) source() netip.Addr      { return netip.AddrFrom4([4]byte(p[12:16])) }
func (p packet) destination() netip.Addr { return netip.AddrFrom4([4]byte(p[16:20])) }

// transportOffsets returns the offsets of the transport header and its checksum. ok is false unless the packet is TCP
// or UDP and is unfragmented or the first fragment.
func (p packet) transportOffsets() (headerOffset, checksumOffset int, ok bool) {
	headerOffset = p.headerLen()
	if binary.BigEndian.Uint16(p[6:])&0x1fff != 0 {
		return 0, 0, false
	}
	switch {
	case p.proto() == protoTCP && len(p) >= headerOffset+tcpChecksumOffset+2:
		return headerOffset, headerOffset + tcpChecksumOffset, true
	case p.proto() == protoUDP && len(p) >= headerOffset+udpChecksumOffset+2:
		return headerOffset, headerOffset + udpChecksumOffset, true
	}
	return 0, 0, false
}

// ports returns the source and destination ports. ok has the same meaning as in transportOffsets.
func (p packet) ports() (source, destination uint16, ok bool) {
	at, _, ok := p.transportOffsets()
	if !ok {
		return 0, 0, false
	}
	return binary.BigEndian.Uint16(p[at+portsOffset:]), binary.BigEndian.Uint16(p[at+portsOffset+2:]), true
}

func (p packet) setSource(a netip.Addr)      { p.setAddr(12, a) }
func (p packet) setDestination(a netip.Addr) { p.setAddr(16, a) }

func (p packet) setSourcePort(port uint16)      { p.setPort(0, port) }
func (p packet) setDestinationPort(port uint16) { p.setPort(2, port) }

// setAddr replaces an address and updates the checksums that cover it.
func (p packet) setAddr(at int, a netip.Addr) {
	four := a.As4()
	_, sum, has := p.transportOffsets()
	for i := 0; i < 4; i += 2 {
		old, now := binary.BigEndian.Uint16(p[at+i:]), binary.BigEndian.Uint16(four[i:])
		updateChecksum(p[10:12], old, now)
		if has {
			p.updateTransportChecksum(sum, old, now)
		}
	}
	copy(p[at:], four[:])
}

func (p packet) setPort(offset int, port uint16) {
	at, sum, ok := p.transportOffsets()
	if !ok {
		return
	}
	p.updateTransportChecksum(sum, binary.BigEndian.Uint16(p[at+portsOffset+offset:]), port)
	binary.BigEndian.PutUint16(p[at+portsOffset+offset:], port)
}

// updateTransportChecksum updates a TCP or UDP checksum. The checksum is optional in UDP.
func (p packet) updateTransportChecksum(checksumOffset int, oldWord, newWord uint16) {
	if p.proto() == protoUDP && binary.BigEndian.Uint16(p[checksumOffset:]) == 0 {
		return
	}
	updateChecksum(p[checksumOffset:checksumOffset+2], oldWord, newWord)
}

// updateChecksum updates a checksum for a changed word (RFC 1624).
func updateChecksum(sum []byte, oldWord, newWord uint16) {
	s := uint32(^binary.BigEndian.Uint16(sum)) + uint32(^oldWord) + uint32(newWord)
	for s>>16 != 0 {
		s = s&0xffff + s>>16
	}
	binary.BigEndian.PutUint16(sum, ^uint16(s))
}
