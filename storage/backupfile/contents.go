package backupfile

import (
	"bufio"

	"github.com/perigee-edge/perigee"
)

const contentsMagic = "perigee contents v1\n"

// Contents has the keys of a backup's secrets, and says what the backup is meant to have.
type Contents struct {
	// Partial is set if the user has asked only for what one node may hold.
	Partial bool `json:"partial,omitempty"`
	// WithSecrets is set if the backup is meant to have the secrets of its functions.
	WithSecrets bool `json:"with_secrets,omitempty"`
	// SealedKeys has the content keys of the secrets in the records, encrypted to the operators (package backup).
	SealedKeys []byte `json:"sealed_keys,omitempty"`
	// Commitments identifies those keys, so that anyone can tell whether a secret is missing.
	Commitments []perigee.Digest `json:"commitments,omitempty"`
}

// Contents adds the contents.
func (b *Writer) Contents(c Contents) error { return b.writeNote(contentsMagic, c) }

// ReadContents decodes a bundle entry written by Writer.Contents. For any other bundle, it consumes nothing and returns nil.
func ReadContents(r *bufio.Reader) (*Contents, error) {
	return readNote[*Contents](r, contentsMagic, "list of contents")
}
