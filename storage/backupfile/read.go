package backupfile

import (
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// ErrDamaged is returned for a file that is truncated, modified or not a backup.
var ErrDamaged = errors.New("invalid backup file")

// Handler receives the entries of a backup as they are read. They are unverified until Read has returned nil.
type Handler struct {
	// Head is called first. It returns the public key of the header's certificate, which must have signed the file.
	Head func(*Head) (ed25519.PublicKey, error)
	// Record is called for each signed record.
	Record func(raw []byte) error
	// Bundle is called for each bundle archive and need not read it to the end. It may be nil.
	Bundle func(d perigee.Digest, size int64, r io.Reader) error
	// State is called for each part of a function's state. It may be nil.
	State func(function string, part []byte) error
}

// Read reads a backup to its end and verifies it: its form, its signature, and the digest of each bundle. It holds
// only one record in memory at a time. Problems with the file wrap ErrDamaged. Errors from the handler are returned
// unchanged.
func Read(r io.Reader, h Handler) error {
	b := &reader{r: r, hasher: digest.New()}
	err := b.readAll(h)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: it ends after %d bytes and is truncated", ErrDamaged, b.offset)
	}
	return err
}

type reader struct {
	r           io.Reader
	hasher      hash.Hash
	offset      int64 // bytes read
	recordBytes int64 // total size of the records read so far
}

func invalidBackupError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

func (b *reader) readAll(h Handler) error {
	key, err := b.readHeader(h)
	if err != nil {
		return err
	}
	for last := kindRecord; ; {
		sum := signedMessage(b.hasher) // the signature covers all bytes before its own entry
		k, length, err := b.readEntryHeader()
		switch {
		case err != nil:
			return err
		case k == kindEnd && length == ed25519.SignatureSize:
			return b.verifySignature(key, sum)
		case k == kindRecord && last == kindRecord:
			err = b.readRecord(length, h)
		case k == kindBundle:
			last, err = k, b.readBundle(length, h)
		case k == kindState || k == kindStore:
			last, err = k, b.readStatePart(length, h)
		case k == kindCells && length == 0:
			last = k
		default:
			return invalidBackupError("unexpected entry before byte %d: kind %d, %d bytes", b.offset, k, length)
		}
		if err != nil {
			return err
		}
	}
}

func (b *reader) readHeader(h Handler) (ed25519.PublicKey, error) {
	start, err := b.readBytes(uint64(len(magic)))
	if err != nil {
		return nil, err
	}
	if string(start) != magic {
		return nil, invalidBackupError("the file has an unrecognized format, or was written by a newer release")
	}
	k, length, err := b.readEntryHeader()
	if err != nil {
		return nil, err
	}
	if k != kindHeader || length > maxHeaderBytes {
		return nil, invalidBackupError("the header is missing or too large")
	}
	raw, err := b.readBytes(length)
	if err != nil {
		return nil, err
	}
	head := new(Head)
	if err := record.Unmarshal(raw, head); err != nil {
		return nil, invalidBackupError("cannot decode the header: %v", err)
	}
	return h.Head(head)
}

func (b *reader) readRecord(length uint64, h Handler) error {
	if length > record.MaxSize {
		return invalidBackupError("record is too large: %d bytes, the limit is %d", length, record.MaxSize)
	}
	b.recordBytes += int64(length)
	if b.recordBytes > MaxRecords {
		return invalidBackupError("the backup contains more than %d bytes of records", MaxRecords)
	}
	raw, err := b.readBytes(length)
	if err != nil {
		return err
	}
	return h.Record(raw)
}

func (b *reader) readBundle(length uint64, h Handler) error {
	if length < digestSize || length > digestSize+MaxBundle {
		return invalidBackupError("invalid bundle size: %d bytes, the limit is %d", length, MaxBundle)
	}
	raw, err := b.readBytes(digestSize)
	if err != nil {
		return err
	}
	d, size, own := perigee.Digest(raw), int64(length)-digestSize, digest.New()
	left := &io.LimitedReader{R: b, N: size}
	archive := io.TeeReader(left, own)
	if h.Bundle != nil {
		if err := h.Bundle(d, size, archive); err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, archive); err != nil {
		return err
	}
	if left.N > 0 {
		return io.ErrUnexpectedEOF
	}
	if got := digest.FromHash(own); got != d {
		return invalidBackupError("the bundle that ends at byte %d has digest %s, expected %s", b.offset, got, d)
	}
	return nil
}

func (b *reader) readStatePart(length uint64, h Handler) error {
	if length > maxKeyValuePartBytes {
		return invalidBackupError("key-value data entry is too large: %d bytes, the limit is %d", length, maxKeyValuePartBytes)
	}
	raw, err := b.readBytes(length)
	if err != nil {
		return err
	}
	if length == 0 || len(raw) <= int(raw[0]) {
		return invalidBackupError("the key-value data entry that ends at byte %d has no function name", b.offset)
	}
	if h.State == nil {
		return nil
	}
	return h.State(string(raw[1:1+raw[0]]), raw[1+raw[0]:])
}

// verifySignature verifies the signature, and that nothing follows it.
func (b *reader) verifySignature(key ed25519.PublicKey, sum []byte) error {
	sig, err := b.readBytes(ed25519.SignatureSize)
	if err != nil {
		return err
	}
	if len(key) != ed25519.PublicKeySize || !ed25519.Verify(key, sum, sig) {
		return invalidBackupError("signature mismatch: the file is corrupted or was modified")
	}
	if n, err := io.ReadFull(b.r, make([]byte, 1)); n > 0 || err != io.EOF {
		return invalidBackupError("unexpected data after the signature")
	}
	return nil
}

// readEntryHeader reads the start of an entry.
func (b *reader) readEntryHeader() (k entryKind, length uint64, err error) {
	start, err := b.readBytes(entryHeaderSize)
	if err != nil {
		return 0, 0, err
	}
	return entryKind(start[0]), binary.BigEndian.Uint64(start[1:]), nil
}

// readBytes reads n bytes, which the caller has checked against a limit.
func (b *reader) readBytes(n uint64) ([]byte, error) {
	p := make([]byte, n)
	_, err := io.ReadFull(b, p)
	return p, err
}

// Read adds the bytes that it reads to the digest.
func (b *reader) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	b.hasher.Write(p[:n])
	b.offset += int64(n)
	return n, err
}
