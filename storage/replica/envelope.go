package replica

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"time"
)

// envelope is a message between replicas or Hosts. On the wire, it is the uvarints kind, group, from, to, flags, term,
// applied, appliedTerm, the length of name and the length of payload, followed by name and payload.
type envelope struct {
	kind     envelopeKind
	name     string
	group    uint64
	from, to uint64 // member IDs
	flags    uint64

	term                 uint64 // the sender's, as of applied; a Raft message in payload may be older
	applied, appliedTerm uint64 // the sender's last applied entry
	payload              []byte

	bulk bool // use the group's stream for entries, so that heartbeats do not wait behind large values; not sent
	// mayWait lets the envelope wait up to batchDelay for the next one; not sent.
	mayWait bool
	// sent is the receiver's estimate of when the envelope left its sender. It is not transmitted.
	sent time.Time
}

type envelopeKind uint64

// The kinds of envelope. A receiver ignores kinds that it does not know.
const (
	kindPing    envelopeKind = 1 // between Hosts: from is the incarnation; for term and applied, see echo; for payload, marksFor, leasePing and diskPing
	kindRaft    envelopeKind = 2 // payload is a Raft message
	kindSleep   envelopeKind = 3 // the leader stops its heartbeats; payload is a uvarint, the index that all members have
	kindHello   envelopeKind = 4 // the sender has no leader or doubts that it has one
	kindRemoved envelopeKind = 5 // the receiver is not a member as of the sender's applied index; payload is its history, if any
	kindLost    envelopeKind = 6 // the sender's node does not have the replica named in from
	// kindOutdated says that the sender has given way to another copy. payload is that copy's history.
	kindOutdated envelopeKind = 7

	// The payload of these is a leaseMessage.
	kindLeaseRequest envelopeKind = 8
	kindLeaseGrant   envelopeKind = 9
	kindLeaseRelease envelopeKind = 10
)

// The flags of an envelope.
const (
	flagLeaving = 1 // in a ping: see Config.Leaving
	flagAnswer  = 2 // in a ping: it is an answer, and needs none
	flagDamaged = 4 // the sender is damaged, and leaves as soon as the group can do without it

	// The bits of flags above these complete the sender's position.
	flagBits = 8
)

func (e *envelope) position() position {
	return position{e.applied, e.appliedTerm, uint32(e.flags) >> flagBits, uint32(e.flags >> (flagBits + startBits))}
}

func (e *envelope) setPosition(p position) {
	e.applied, e.appliedTerm = p.Index, p.Term
	e.flags |= uint64(p.Start)<<flagBits | uint64(p.Mark)<<(flagBits+startBits)
}

const (
	maxNameBytes    = 256
	maxPayloadBytes = 32 << 20
)

func (e *envelope) appendTo(b []byte) []byte { return append(e.appendHead(b), e.payload...) }

// appendHead appends all of the envelope but its payload.
func (e *envelope) appendHead(b []byte) []byte {
	for _, n := range []uint64{uint64(e.kind), e.group, e.from, e.to, e.flags, e.term, e.applied, e.appliedTerm, uint64(len(e.name)), uint64(len(e.payload))} {
		b = binary.AppendUvarint(b, n)
	}
	return append(b, e.name...)
}

// readEnvelope returns io.EOF at the clean end of a stream.
func readEnvelope(in *bufio.Reader) (e envelope, err error) {
	var fields [10]uint64
	for i := range fields {
		if fields[i], err = binary.ReadUvarint(in); err == io.EOF && i > 0 {
			return e, io.ErrUnexpectedEOF
		} else if err != nil {
			return e, err
		}
	}
	nameBytes, payloadBytes := fields[8], fields[9]
	if nameBytes > maxNameBytes || payloadBytes > maxPayloadBytes {
		return e, fmt.Errorf("a replication message is too large: its name has %d bytes and its payload %d", nameBytes, payloadBytes)
	}
	data := make([]byte, nameBytes+payloadBytes)
	if _, err := io.ReadFull(in, data); err != nil {
		return e, fmt.Errorf("read a replication message: %w", err)
	}
	return envelope{
		kind:        envelopeKind(fields[0]),
		group:       fields[1],
		from:        fields[2],
		to:          fields[3],
		flags:       fields[4],
		term:        fields[5],
		applied:     fields[6],
		appliedTerm: fields[7],
		name:        string(data[:nameBytes]),
		payload:     data[nameBytes:],
	}, nil
}
