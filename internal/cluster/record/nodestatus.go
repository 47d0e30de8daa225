package record

import (
	"crypto/ed25519"
	"fmt"

	"github.com/perigee-edge/perigee"
)

const statusSignaturePrefix = "perigee row v1\x00"

// MaxRow is the maximum size of an encoded node status.
const MaxRow = 1 << 20

// SignedRow is a node's status (perigee.Row) with its signature and certificate chain. It is gossiped but never written
// to disk.
type SignedRow struct {
	_         struct{} `cbor:",toarray"`
	Row       []byte   // deterministic CBOR of perigee.Row
	Chain     [][]byte // DER certificates of the node, leaf first, without the root
	Signature []byte   // Ed25519 by the leaf's key over "perigee row v1\x00" and Row
}

// SignRow encodes and signs a node status.
func SignRow(key ed25519.PrivateKey, chain [][]byte, row perigee.Row) ([]byte, error) {
	body, err := encMode.Marshal(row)
	if err != nil {
		return nil, fmt.Errorf("encode status of node %s: %w", row.Node, err)
	}
	if len(row.Revisions) > maxMapEntries {
		return nil, fmt.Errorf("encode status of node %s: %d revisions, the limit is %d", row.Node, len(row.Revisions), maxMapEntries)
	}
	b, err := encMode.Marshal(SignedRow{
		Row:       body,
		Chain:     chain,
		Signature: ed25519.Sign(key, append([]byte(statusSignaturePrefix), body...)),
	})
	if err != nil {
		return nil, fmt.Errorf("encode status of node %s: %w", row.Node, err)
	}
	if len(b) > MaxRow {
		return nil, fmt.Errorf("encode status of node %s: %d bytes, the limit is %d", row.Node, len(b), MaxRow)
	}
	return b, nil
}

// DecodeRow parses a signed node status without verifying it. The caller must verify Chain and then call VerifyRow with
// the leaf's key.
func DecodeRow(b []byte) (SignedRow, perigee.Row, error) {
	var s SignedRow
	var row perigee.Row
	if len(b) > MaxRow {
		return s, row, fmt.Errorf("decode node status: %d bytes, the limit is %d", len(b), MaxRow)
	}
	if err := decMode.Unmarshal(b, &s); err != nil {
		return s, row, fmt.Errorf("decode node status: %w", err)
	}
	if err := payloadDecMode.Unmarshal(s.Row, &row); err != nil {
		return s, row, fmt.Errorf("decode node status: %w", err)
	}
	return s, row, nil
}

// VerifyRow checks that the status was signed by pub.
func (s SignedRow) VerifyRow(pub ed25519.PublicKey) error {
	if len(pub) != ed25519.PublicKeySize || !ed25519.Verify(pub, append([]byte(statusSignaturePrefix), s.Row...), s.Signature) {
		return ErrSignature
	}
	return nil
}

// Marshal encodes a control protocol value as deterministic CBOR.
func Marshal(v any) ([]byte, error) { return encMode.Marshal(v) }

// Unmarshal decodes CBOR with the same limits as a record payload.
func Unmarshal(b []byte, v any) error { return payloadDecMode.Unmarshal(b, v) }
