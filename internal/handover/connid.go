package handover

import (
	"crypto/rand"

	"github.com/quic-go/quic-go"
)

// A Mark generates QUIC connection IDs consisting of the mark and 8 random bytes. The prefix routes packets to the
// right process during a handover.
var _ quic.ConnectionIDGenerator = Mark{}

// ConnectionIDLen returns the length of all ids.
func (m Mark) ConnectionIDLen() int { return len(m) + 8 }

// GenerateConnectionID returns a new random connection ID prefixed with m.
func (m Mark) GenerateConnectionID() (quic.ConnectionID, error) {
	b := make([]byte, m.ConnectionIDLen())
	_, _ = rand.Read(b[copy(b, m[:]):]) // never fails
	return quic.ConnectionIDFromBytes(b), nil
}
