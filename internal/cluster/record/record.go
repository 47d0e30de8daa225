// Package record encodes and decodes the signed records that make up the cluster's desired state. It defines the
// envelope and the payload types, and verifies signatures. Authorization and the meaning of a set of records belong to
// package gossip. This package does no I/O and starts no goroutines.
//
// # Wire and disk format, version 1
//
// A record is one CBOR array (RFC 8949, core deterministic encoding, section 4.2.1) of at most MaxSize bytes, with no
// trailing bytes:
//
//	[version uint, cluster text, epoch uint, kind text, key text, hlc uint,
//	 parents [bytes 32…], payload bytes, signature bytes 64]
//
// The payload is a deterministic CBOR map with text keys, whose type depends on the kind. Unknown keys are ignored but
// preserved, because records are replicated byte for byte. The signature is Ed25519 (RFC 8032) over the ASCII text
// "perigee record v1\x00" and the CBOR array of the first eight elements. A record's ID is the BLAKE3 digest of its
// complete encoding. Non-deterministic encodings are rejected, so that each record has exactly one ID.
package record

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// Version is the format that this release writes, and the only one it reads.
const Version = 1

// MaxSize bounds an encoded record, so that reading one has a bounded cost.
const MaxSize = 256 << 10

const (
	recordSignaturePrefix = "perigee record v1\x00"
	maxParents            = 64
	encodedSignatureSize  = 2 + ed25519.SignatureSize // encoded size of the trailing signature
	maxMapEntries         = 64 << 10                  // maximum map size; a node status has one entry per stored revision
)

// Record is a signed change to the cluster's state. It must not be modified after Sign or Decode.
type Record struct {
	_         struct{} `cbor:",toarray"`
	Version   uint8
	Cluster   perigee.ClusterID
	Epoch     uint32 // starts at 1 and increases with each restore from a backup
	Kind      Kind
	Key       perigee.KeyID // the signing key
	HLC       HLC
	Parents   []perigee.Digest // IDs of the earlier deployments (Pointer records) that this one replaces
	Payload   []byte
	Signature []byte
}

type unsignedRecord struct {
	_       struct{} `cbor:",toarray"`
	Version uint8
	Cluster perigee.ClusterID
	Epoch   uint32
	Kind    Kind
	Key     perigee.KeyID
	HLC     HLC
	Parents []perigee.Digest
	Payload []byte
}

// ErrSignature is returned by Verify for an invalid signature.
var ErrSignature = errors.New("invalid record signature")

// Sign creates a signed record and returns it with its encoding. epoch must be the cluster's current epoch. The
// payload's type determines the kind.
func Sign(key ed25519.PrivateKey, cluster perigee.ClusterID, epoch uint32, hlc HLC, parents []perigee.Digest, payload Payload) (*Record, []byte, error) {
	if len(parents) > maxParents {
		return nil, nil, fmt.Errorf("encode %s record: it replaces %d concurrent deployments (parents), the limit is %d: replace some of them first", payload.kind(), len(parents), maxParents)
	}
	body, err := encMode.Marshal(payload)
	if err != nil {
		return nil, nil, fmt.Errorf("encode %s record: %w", payload.kind(), err)
	}
	if parents == nil {
		parents = []perigee.Digest{}
	}
	r := &Record{
		Version: Version,
		Cluster: cluster,
		Epoch:   epoch,
		Kind:    payload.kind(),
		HLC:     hlc,
		Key:     KeyIDOf(key.Public().(ed25519.PublicKey)),
		Parents: parents,
		Payload: body,
	}
	msg, err := r.signedMessage()
	if err != nil {
		return nil, nil, err
	}
	r.Signature = ed25519.Sign(key, msg)
	b, err := encMode.Marshal(r)
	if err != nil {
		return nil, nil, fmt.Errorf("encode %s record: %w", r.Kind, err)
	}
	if len(b) > MaxSize {
		return nil, nil, fmt.Errorf("encode %s record: %d bytes, the limit is %d: make the manifest smaller", r.Kind, len(b), MaxSize)
	}
	return r, b, nil
}

// Decode parses a record and checks its encoding. It does not verify the signature.
func Decode(b []byte) (*Record, error) {
	r, err := DecodeTrusted(b)
	if err != nil {
		return nil, err
	}
	if again, err := encMode.Marshal(r); err != nil || !bytes.Equal(again, b) {
		return nil, errors.New("decode record: not in deterministic encoding")
	}
	return r, nil
}

// DecodeTrusted is Decode without the costly check that the encoding is deterministic, for bytes that Decode has
// accepted before. The record aliases b.
func DecodeTrusted(b []byte) (*Record, error) {
	if len(b) > MaxSize {
		return nil, fmt.Errorf("decode record: %d bytes, the limit is %d", len(b), MaxSize)
	}
	if v, ok := peekFormatVersion(b); ok && v != Version {
		return nil, fmt.Errorf("decode record: format version %d, this release reads %d: upgrade this node", v, Version)
	}
	var r Record
	if err := decMode.Unmarshal(b, &r); err != nil {
		return nil, fmt.Errorf("decode record: %w", err)
	}
	switch {
	case r.Version != Version:
		return nil, fmt.Errorf("decode record: format version %d, this release reads %d: upgrade this node", r.Version, Version)
	case r.Parents == nil || r.Payload == nil:
		return nil, errors.New("decode record: the list of parent records and the payload must not be null") // null would be a second encoding of an empty value
	case len(r.Parents) > maxParents:
		return nil, fmt.Errorf("decode record: it lists %d parent records, the limit is %d", len(r.Parents), maxParents)
	case len(r.Signature) != ed25519.SignatureSize:
		return nil, fmt.Errorf("decode record: signature of %d bytes, want %d", len(r.Signature), ed25519.SignatureSize)
	}

	// Alias b instead of retaining copies.
	if bytes.HasSuffix(b, r.Signature) {
		r.Signature = b[len(b)-len(r.Signature):]
	}
	if tail := b[:len(b)-encodedSignatureSize]; bytes.HasSuffix(tail, r.Payload) {
		r.Payload = tail[len(tail)-len(r.Payload):]
	}
	return &r, nil
}

// peekFormatVersion returns the format version, which is the first array element in every version. This lets Decode
// report a newer format without parsing the rest.
func peekFormatVersion(b []byte) (v byte, ok bool) {
	const array, direct = 4, 24 // CBOR major type of arrays; smallest integer that needs an extra byte
	if len(b) < 2 || b[0]>>5 != array || b[1] >= direct {
		return 0, false
	}
	return b[1], true
}

// Verify checks that the record was signed by pub.
func (r *Record) Verify(pub ed25519.PublicKey) error {
	msg, err := r.signedMessage()
	if err != nil {
		return err
	}
	if len(pub) != ed25519.PublicKeySize || KeyIDOf(pub) != r.Key || !ed25519.Verify(pub, msg, r.Signature) {
		return ErrSignature
	}
	return nil
}

// Open decodes the payload.
func (r *Record) Open() (Payload, error) {
	p := r.Kind.newPayload()
	if p == nil {
		return nil, fmt.Errorf("decode record payload: unknown kind %.40q", r.Kind)
	}

	// A later release may change the type of a key, which the decoder then skips. Without the rest of such a revision,
	// a node would serve the one that it has replaced.
	err := payloadDecMode.Unmarshal(r.Payload, p)
	if rev, ok := p.(*Revision); ok && rev.Manifest.FeatureLevel > feature.Level {
		return p, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open %s record: %w", r.Kind, err)
	}
	return p, nil
}

func (r *Record) signedMessage() ([]byte, error) {
	b, err := encMode.Marshal(unsignedRecord{
		Version: r.Version,
		Cluster: r.Cluster,
		Epoch:   r.Epoch,
		Kind:    r.Kind,
		Key:     r.Key,
		HLC:     r.HLC,
		Parents: r.Parents,
		Payload: r.Payload,
	})
	if err != nil {
		return nil, fmt.Errorf("encode %s record: %w", r.Kind, err)
	}
	return append([]byte(recordSignaturePrefix), b...), nil
}

// ID returns the digest that identifies an encoded record.
func ID(encoded []byte) perigee.Digest { return digest.Sum(encoded) }

// KeyIDOf returns the short ID of a public key.
func KeyIDOf(pub ed25519.PublicKey) perigee.KeyID {
	d := digest.Sum(pub)
	return perigee.KeyID("k" + hex.EncodeToString(d[:8]))
}

var (
	encMode = must(cbor.CoreDetEncOptions().EncMode())
	decMode = must(cbor.DecOptions{
		DupMapKey:        cbor.DupMapKeyEnforcedAPF,
		MaxNestedLevels:  8,
		MaxArrayElements: 128,
		MaxMapPairs:      128,
		IndefLength:      cbor.IndefLengthForbidden,
		TagsMd:           cbor.TagsForbidden,
	}.DecMode())
	payloadDecMode = must(cbor.DecOptions{
		DupMapKey:        cbor.DupMapKeyEnforcedAPF,
		MaxNestedLevels:  16,
		MaxArrayElements: 4096,
		MaxMapPairs:      maxMapEntries,
		IndefLength:      cbor.IndefLengthForbidden,
		TagsMd:           cbor.TagsForbidden,
	}.DecMode())
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err) // unreachable: the options are constant
	}
	return v
}
