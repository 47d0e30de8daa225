package backupfile

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"hash"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Writer writes a backup. It cannot be used after an error. It is not safe for concurrent use.
type Writer struct {
	w      io.Writer
	hasher hash.Hash
}

// NewWriter begins a backup.
func NewWriter(w io.Writer, h *Head) (*Writer, error) {
	b := &Writer{w: w, hasher: digest.New()}
	head, err := record.Marshal(h)
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	if err := b.write([]byte(magic)); err != nil {
		return nil, err
	}
	return b, b.writeEntry(kindHeader, head)
}

// Record adds a signed record. All records must be added before the first bundle.
func (b *Writer) Record(raw []byte) error { return b.writeEntry(kindRecord, raw) }

// Bundle adds an archive of exactly size bytes. The digest is verified when the backup is read.
func (b *Writer) Bundle(d perigee.Digest, size int64, r io.Reader) error {
	if err := b.write(entryHeader(kindBundle, digestSize+size)); err != nil {
		return err
	}
	if err := b.write(d[:]); err != nil {
		return err
	}
	if _, err := io.CopyN(io.MultiWriter(b.w, b.hasher), r, size); err != nil {
		return fmt.Errorf("write backup: bundle %s: %w", d, err)
	}
	return nil
}

// State adds a part of a function's state. The parts of a function must be consecutive and in order.
func (b *Writer) State(function string, part []byte) error {
	kind := kindState
	if bytes.HasPrefix(part, []byte(SnapshotPrefix)) {
		kind = kindStore // an earlier release then rejects the file before it restores anything
	}
	head := append(append(entryHeader(kind, int64(1+len(function)+len(part))), byte(len(function))), function...)
	if err := b.write(head); err != nil {
		return err
	}
	return b.write(part)
}

// RequireCells makes earlier releases reject the file. They would restore only some of a function's objects.
func (b *Writer) RequireCells() error { return b.writeEntry(kindCells, nil) }

// Close ends the backup, signed with the key of the head's certificate. The underlying writer stays open.
func (b *Writer) Close(key ed25519.PrivateKey) error {
	return b.writeEntry(kindEnd, ed25519.Sign(key, signedMessage(b.hasher)))
}

// signedMessage returns the message to sign, given the hash of all bytes before the signature.
func signedMessage(sum hash.Hash) []byte {
	d := digest.FromHash(sum)
	return append([]byte(signaturePrefix), d[:]...)
}

func (b *Writer) writeEntry(k entryKind, content []byte) error {
	return b.write(append(entryHeader(k, int64(len(content))), content...))
}

func entryHeader(k entryKind, length int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{byte(k)}, uint64(length))
}

func (b *Writer) write(p []byte) error {
	b.hasher.Write(p)
	if _, err := b.w.Write(p); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}
