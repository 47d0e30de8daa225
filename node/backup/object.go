package backup

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"github.com/klauspost/compress/s2"
	"golang.org/x/crypto/ssh"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/store"
)

// An object is objectMagic, the length of the header as a big-endian uint32, the header in JSON, an Ed25519 signature of all
// bytes so far, and the body. The body is an age file with ssh-ed25519 recipients, which holds one S2 block.

const (
	objectMagic = "perigee offsite v1\x00"

	// PartBytes is the size of the contents of a part, and the usual limit for those of a segment.
	PartBytes = 4 << 20

	maxHeaderBytes  = 16 << 10 // including the magic and the signature
	maxContentBytes = PartBytes + store.MaxCommandBytes
	maxObjectBytes  = maxContentBytes + 1<<20
)

// header is the part of an object that is not encrypted.
type header struct {
	Key     string         `json:"key"`   // the object's own key, so that it cannot stand in for another
	Chain   [][]byte       `json:"chain"` // the author's certificates
	Body    perigee.Digest `json:"body"`
	Segment *Segment       `json:"segment,omitempty"`
	Fork    *Fork          `json:"fork,omitempty"`
	Size    int64          `json:"size,omitempty"`   // the size of the whole file, in the parts of a file
	Length  int            `json:"length,omitempty"` // the size of the body; releases before 0.6 omit it

	tally tally // of the whole object; seal sets it
}

// Signer is the identity of a node.
type Signer interface {
	Key() ed25519.PrivateKey
	Chain() [][]byte
}

// Sealer encrypts and signs objects. It is safe for concurrent use.
type Sealer struct {
	// Edition stands for the recipients and the time at which the backup was enabled. A new edition needs new full copies.
	Edition string

	signer     Signer
	recipients []age.Recipient
}

// NewSealer returns a Sealer whose objects each of the operators can decrypt.
func NewSealer(signer Signer, operators []ed25519.PublicKey, enabled time.Time) (*Sealer, error) {
	s := &Sealer{signer: signer, Edition: fmt.Sprintf("%012x%s", enabled.UnixMilli(), digest.Sum(slices.Concat(operators...)).Short())}
	for _, key := range operators {
		public, err := ssh.NewPublicKey(key)
		if err != nil {
			return nil, err
		}
		//lint:ignore SA1019 Backups are encrypted to operator keys, which are Ed25519.
		if r, err := agessh.NewEd25519Recipient(public); err == nil { // otherwise it is not on the curve, so nobody has its private key
			s.recipients = append(s.recipients, r)
		}
	}
	if len(s.recipients) == 0 {
		return nil, errors.New("the cluster has no operator key to encrypt the backup to")
	}
	return s, nil
}

// seal returns an object. It completes h.
func (s *Sealer) seal(h *header, content []byte) ([]byte, error) {
	if len(content) > maxContentBytes {
		return nil, fmt.Errorf("%s would hold %d bytes, but the limit is %d", h.Key, len(content), maxContentBytes)
	}
	// The header depends on the body, so the buffer begins with room for it.
	out, err := s.encrypt(content, maxHeaderBytes)
	if err != nil {
		return nil, err
	}
	h.Chain, h.Body = s.signer.Chain(), digest.Sum(out.Bytes()[maxHeaderBytes:])
	h.Length = out.Len() - maxHeaderBytes
	text, err := json.Marshal(h)
	if err != nil {
		return nil, err
	}
	start := append(binary.BigEndian.AppendUint32([]byte(objectMagic), uint32(len(text))), text...)
	start = append(start, ed25519.Sign(s.signer.Key(), start)...)
	if len(start) > maxHeaderBytes {
		return nil, fmt.Errorf("the header of %s has %d bytes, but the limit is %d", h.Key, len(start), maxHeaderBytes)
	}
	object := out.Bytes()[maxHeaderBytes-len(start):]
	copy(object, start)
	h.tally = tallyOf(h.Key, object)
	return object, nil
}

// encrypt returns a buffer with reserved zeros, followed by a body.
func (s *Sealer) encrypt(content []byte, reserved int) (*bytes.Buffer, error) {
	//lint:ignore SA1019 S2 is part of the stored format, which release 0.10 must be able to read.
	packed := s2.Encode(nil, content)
	out := bytes.NewBuffer(make([]byte, reserved, 2*reserved+len(packed)))
	w, err := age.Encrypt(out, s.recipients...)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(packed)
	return out, errors.Join(err, w.Close())
}

// object is a downloaded object whose header is verified.
type object struct {
	header
	raw     []byte
	body    []byte // the end of raw
	partial bool   // the download may have stopped before the end of the body
}

var errMissing = errors.New("it is missing")

// fetch downloads up to limit bytes of an object.
func (s *Site) fetch(ctx context.Context, key string, limit int) (*object, error) {
	raw, err := s.bucket.Get(ctx, key, limit)
	if errors.Is(err, blob.ErrNotFound) {
		return nil, &DamageError{Object: key, Err: errMissing}
	} else if errors.Is(err, blob.ErrArchived) {
		return nil, &DamageError{Object: key, Err: err}
	} else if err != nil {
		return nil, err
	}
	o, err := s.parse(key, raw)
	if err != nil {
		return nil, &DamageError{Object: key, Err: err}
	}
	o.partial = len(raw) == limit
	return o, nil
}

func (s *Site) parse(key string, raw []byte) (*object, error) {
	const start = len(objectMagic) + 4
	if len(raw) < start || !bytes.HasPrefix(raw, []byte(objectMagic)) {
		return nil, errors.New("it is damaged, or was written by a later release")
	}
	end := start + int(min(binary.BigEndian.Uint32(raw[len(objectMagic):]), maxHeaderBytes))
	o := new(object)
	if end+ed25519.SignatureSize > len(raw) || json.Unmarshal(raw[start:end], &o.header) != nil {
		return nil, errors.New("its header is damaged")
	}
	by, err := s.authorOf(o.Chain)
	switch {
	case err != nil:
		return nil, fmt.Errorf("it is not signed by a node of this cluster: %w", err)
	case !ed25519.Verify(by.key, raw[:end], raw[end:end+ed25519.SignatureSize]):
		return nil, errors.New("its signature is invalid")
	case o.Key != withoutClaim(key):
		return nil, fmt.Errorf("it was written as %s", o.Key)
	}
	o.Key, o.raw, o.body = key, raw, raw[end+ed25519.SignatureSize:]
	if o.Segment != nil {
		o.Segment.ID, o.Segment.Author = o.Body, by.node
	}
	return o, nil
}

type author struct {
	node perigee.NodeID
	key  ed25519.PublicKey
}

// authorOf accepts expired certificates, because a backup outlives them.
func (s *Site) authorOf(chain [][]byte) (author, error) {
	id := digest.Sum(slices.Concat(chain...))
	if known, ok := s.authors.Load(id); ok {
		return known.(author), nil
	}
	claims, leaf, err := identity.VerifyNode(s.root, s.epoch.Genesis.Cluster, chain, time.Time{})
	if err != nil {
		return author{}, err
	}
	a := author{claims.ID, leaf.PublicKey.(ed25519.PublicKey)} // VerifyNode accepts only Ed25519 keys
	s.authors.Store(id, a)
	return a, nil
}

// verify checks the body, which needs no key.
func (o *object) verify() error {
	if digest.Sum(o.body) != o.Body {
		return &DamageError{Object: o.Key, Err: errors.New("it is damaged: its contents do not match its signature")}
	}
	return nil
}

// open verifies and decrypts the body.
func (o *object) open(key age.Identity) ([]byte, error) {
	if err := o.verify(); err != nil {
		return nil, err
	}
	content, err := decrypt(o.body, key)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong {
		return nil, ErrWrongKey
	} else if err != nil {
		return nil, &DamageError{Object: o.Key, Err: err}
	}
	return content, nil
}

func decrypt(body []byte, key age.Identity) ([]byte, error) {
	r, err := age.Decrypt(bytes.NewReader(body), key)
	if err != nil {
		return nil, err
	}
	packed := bytes.NewBuffer(make([]byte, 0, len(body)+bytes.MinRead))
	if _, err := packed.ReadFrom(r); err != nil {
		return nil, err
	}
	if size, err := s2.DecodedLen(packed.Bytes()); err != nil || size > maxContentBytes {
		return nil, errors.New("its contents have an invalid size")
	}
	return s2.Decode(nil, packed.Bytes())
}
