package handover

import (
	"crypto/rand"

	"github.com/quic-go/quic-go"
)

// A ConnIDPrefix generates QUIC connection IDs consisting of the prefix and 8 random bytes. The prefix routes packets to the
// right process during a handover.
var _ quic.ConnectionIDGenerator = ConnIDPrefix{}

// ConnectionIDLen returns the length of the generated connection IDs.
func (m ConnIDPrefix) ConnectionIDLen() int { return len(m) + 8 }

// GenerateConnectionID returns a new random connection ID prefixed with m.
func (m ConnIDPrefix) GenerateConnectionID() (quic.ConnectionID, error) {
	b := make([]byte, m.ConnectionIDLen())
	_, _ = rand.Read(b[copy(b, m[:]):]) // never fails
	return quic.ConnectionIDFromBytes(b), nil
}
