// Package objectid defines the IDs of Durable Objects. Programs store them, so their format never changes:
//
//	bytes 0-19   random, or derived from the namespace, the jurisdiction and a name
//	byte  20     1 for a unique ID, 2 for one that is derived from a name
//	byte  21     the Jurisdiction
//	bytes 22-23  the directory of a unique ID, big-endian; 0 for the directory of its jurisdiction
//	bytes 24-31  a checksum of the namespace and the other bytes
//
// An ID depends on neither the function's nor the class's name, so it survives a rename and a restore under another name.
// The checksum detects mistakes, and is no secret. The random bytes come first, because programs use prefixes of IDs.
package objectid

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
)

// ID identifies an object within its namespace.
type ID [32]byte

const (
	kindAt         = 20
	jurisdictionAt = 21
	cellAt         = 22
	checksumAt     = 24

	kindUnique = 1
	kindNamed  = 2
)

// Jurisdiction restricts where an object runs and is stored.
type Jurisdiction byte

// The jurisdictions.
const (
	Anywhere Jurisdiction = iota
	EU
	FedRAMP
)

// String returns the name that programs use, which is empty for Anywhere.
func (j Jurisdiction) String() string { return [...]string{"", "eu", "fedramp"}[j] }

// Group returns the group of regions to which the jurisdiction restricts an object. The group eu would include London and
// Zurich. No built-in region is in the group fedramp, so operators decide which of theirs qualify.
func (j Jurisdiction) Group() string { return [...]string{"", "eu27", "fedramp"}[j] }

// ParseJurisdiction is the inverse of Jurisdiction.String.
func ParseJurisdiction(name string) (Jurisdiction, error) {
	for j := range FedRAMP + 1 {
		if j.String() == name {
			return j, nil
		}
	}
	return 0, fmt.Errorf(`unknown jurisdiction %.40q: use "eu" or "fedramp"`, name)
}

// FromName returns the ID of the object with a name.
func FromName(namespace, name string, j Jurisdiction) ID {
	return ID(sha256.Sum256([]byte(namespace+"\x00"+j.String()+"\x00"+name))).complete(namespace, kindNamed, j, 0)
}

// New returns a unique ID.
func New(namespace string, j Jurisdiction) ID {
	var id ID
	rand.Read(id[:kindAt])
	return id.complete(namespace, kindUnique, j, 0)
}

// InCell returns a unique ID with the same random bytes and another directory.
func (id ID) InCell(namespace string, cell uint16) ID {
	return id.complete(namespace, kindUnique, id.Jurisdiction(), cell)
}

func (id ID) complete(namespace string, kind byte, j Jurisdiction, cell uint16) ID {
	id[kindAt], id[jurisdictionAt] = kind, byte(j)
	binary.BigEndian.PutUint16(id[cellAt:], cell)
	var buffer [128]byte
	sum := sha256.Sum256(append(append(append(buffer[:0], namespace...), 0), id[:checksumAt]...))
	copy(id[checksumAt:], sum[:])
	return id
}

// The errors of Parse.
var (
	ErrSyntax    = errors.New("invalid Durable Object ID: must be 64 hex digits")
	ErrNamespace = errors.New("the Durable Object ID is not valid for this namespace")
)

// Decode reverses ID.String. It accepts any 32 bytes.
func Decode(text string) (ID, error) {
	var id ID
	if len(text) != hex.EncodedLen(len(id)) {
		return ID{}, ErrSyntax
	}
	if _, err := hex.Decode(id[:], []byte(text)); err != nil {
		return ID{}, ErrSyntax
	}
	return id, nil
}

// Parse decodes an ID and checks that it belongs to a namespace.
func Parse(namespace, text string) (ID, error) {
	id, err := Decode(text)
	if err != nil {
		return ID{}, err
	}
	kind, j := id[kindAt], id.Jurisdiction()
	known := kind == kindUnique || (kind == kindNamed && id.Cell() == 0)
	if !known || j > FedRAMP || id.complete(namespace, kind, j, id.Cell()) != id {
		return ID{}, ErrNamespace
	}
	return id, nil
}

// String returns 64 lower-case hex digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// Jurisdiction returns the jurisdiction in which a valid ID was created.
func (id ID) Jurisdiction() Jurisdiction { return Jurisdiction(id[jurisdictionAt]) }

// Cell returns the number of the cell that knows where the object is. For 0, that is the directory of the ID's jurisdiction.
func (id ID) Cell() uint16 { return binary.BigEndian.Uint16(id[cellAt:]) }

// ApparentJurisdiction is Jurisdiction for bytes that have not been validated. It returns Anywhere if they cannot be an ID.
func (id ID) ApparentJurisdiction() Jurisdiction {
	if kind := id[kindAt]; (kind != kindUnique && kind != kindNamed) || id.Jurisdiction() > FedRAMP {
		return Anywhere
	}
	return id.Jurisdiction()
}
