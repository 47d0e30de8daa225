package replica

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
)

// envelope is a message between replicas or Hosts. On the wire, it is the uvarints kind, group, from, to, term, applied,
// appliedTerm, the length of name and the length of payload, followed by name and payload.
type envelope struct {
	kind     envelopeKind
	name     string
	group    uint64
	from, to uint64 // member IDs

	term                 uint64 // the sender's, as of applied; a Raft message in payload may be older
	applied, appliedTerm uint64 // the sender's last applied entry
	payload              []byte

	bulk bool // use the stream for entries, so that heartbeats do not wait behind large values; not sent
}

type envelopeKind uint64

// The kinds of envelope. A receiver ignores kinds that it does not know.
const (
	kindPing    envelopeKind = 1 // between Hosts: from is the incarnation, and to holds the ping flags
	kindRaft    envelopeKind = 2 // payload is a Raft message
	kindSleep   envelopeKind = 3 // the leader stops its heartbeats; payload is a uvarint, the index that all members have
	kindHello   envelopeKind = 4 // the sender has no leader or doubts that it has one
	kindRemoved envelopeKind = 5 // the receiver is not a member as of the sender's applied index
	kindLost    envelopeKind = 6 // the sender's node does not have the replica named in from
)

// The flags of a ping.
const (
	pingLeaving = 1 // see Config.Leaving
	pingAnswer  = 2 // the sender has no group with the receiver, and only answers its pings
)

const (
	maxNameBytes    = 256
	maxPayloadBytes = 32 << 20
)

func (e *envelope) appendTo(b []byte) []byte {
	for _, n := range []uint64{uint64(e.kind), e.group, e.from, e.to, e.term, e.applied, e.appliedTerm, uint64(len(e.name)), uint64(len(e.payload))} {
		b = binary.AppendUvarint(b, n)
	}
	return append(append(b, e.name...), e.payload...)
}

// readEnvelope returns io.EOF at the clean end of a stream.
func readEnvelope(in *bufio.Reader) (e envelope, err error) {
	var fields [9]uint64
	for i := range fields {
		if fields[i], err = binary.ReadUvarint(in); err == io.EOF && i > 0 {
			return e, io.ErrUnexpectedEOF
		} else if err != nil {
			return e, err
		}
	}
	nameBytes, payloadBytes := fields[7], fields[8]
	if nameBytes > maxNameBytes || payloadBytes > maxPayloadBytes {
		return e, fmt.Errorf("a replication message is too large: its name has %d bytes and its payload %d", nameBytes, payloadBytes)
	}
	data := make([]byte, nameBytes+payloadBytes)
	if _, err := io.ReadFull(in, data); err != nil {
		return e, fmt.Errorf("read a replication message: %w", err)
	}
	return envelope{
		kind: envelopeKind(fields[0]), group: fields[1], from: fields[2], to: fields[3],
		term: fields[4], applied: fields[5], appliedTerm: fields[6], name: string(data[:nameBytes]), payload: data[nameBytes:],
	}, nil
}
