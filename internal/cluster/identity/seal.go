package identity

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hpke"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Sealing is envelope encryption for secrets and TLS keys: every node can replicate the data, but only the recipients
// can read it. An Envelope contains the data, encrypted with a single-use content key (AES-256-GCM), and that key,
// encrypted for each recipient (HPKE, RFC 9180: X25519, HKDF-SHA256, AES-256-GCM). Both are bound to a SealContext, so
// one envelope cannot be substituted for another.
//
// A node's sealing key is derived from its certificate key and needs no separate storage. The public key is published
// in the node's signed status, so a relaying node cannot replace it.
//
// An envelope is encoded as deterministic CBOR:
//
//	[version uint, commitment bytes 32, text bytes, [[node text, key bytes 80] …]]
//
// The commitment is the BLAKE3 digest of "perigee content key v1\x00" and the content key. It lets a recipient verify
// that a key it receives later is the original one.

// Limits of an envelope.
const (
	MaxPlaintextBytes = 64 << 10 // maximum plaintext size in bytes
	MaxRecipients     = 512

	envelopeVersion = 1
	contentKeySize  = 32
	wrappedKeySize  = 32 + contentKeySize + 16 // HPKE's encapsulated key, the content key, GCM's tag
	gcmOverhead     = 12 + 16
)

// ErrNotRecipient is returned when an envelope was not encrypted for this node.
var ErrNotRecipient = errors.New("the value was not encrypted for this node")

// SealContext is the associated data that identifies an encrypted value. Decryption requires the same context.
type SealContext struct {
	_       struct{} `cbor:",toarray"`
	Cluster perigee.ClusterID
	Kind    string // type of value, such as "secret" or "tls"
	Name    string // name of the value
	Version uint64 // version of the value
}

// SecretContext returns the SealContext for one version of a function's secret.
func SecretContext(cluster perigee.ClusterID, function, name string, version uint64) SealContext {
	return SealContext{Cluster: cluster, Kind: "secret", Name: function + "/" + name, Version: version}
}

// WebContext returns the SealContext for one version of an item of shared TLS data.
func WebContext(cluster perigee.ClusterID, name perigee.WebName, version uint64) SealContext {
	return SealContext{Cluster: cluster, Kind: "web-" + string(name.Item), Name: name.Name, Version: version}
}

// Recipient is a node that may open an envelope.
type Recipient struct {
	Node perigee.NodeID
	Key  []byte // the node's public encryption key (Node.SealingKey), from its gossiped status
}

// Envelope is a value encrypted for a set of nodes. It must not be modified after Seal or ParseEnvelope.
type Envelope struct {
	_          struct{} `cbor:",toarray"`
	Version    uint8
	Commitment perigee.Digest
	Ciphertext []byte       // nonce, ciphertext, tag
	Keys       []WrappedKey // sorted by node, without duplicates
}

// WrappedKey is the content key of an envelope, encrypted to one node.
type WrappedKey struct {
	_    struct{} `cbor:",toarray"`
	Node perigee.NodeID
	Key  []byte
}

// Seal encrypts text for one or more recipients.
func Seal(text []byte, to []Recipient, c SealContext) (*Envelope, error) {
	switch {
	case len(text) > MaxPlaintextBytes:
		return nil, fmt.Errorf("encrypt %s %s: the value has %d bytes, the limit is %d", c.Kind, c.Name, len(text), MaxPlaintextBytes)
	case len(to) == 0 || len(to) > MaxRecipients:
		return nil, fmt.Errorf("encrypt %s %s: %d recipients: want 1 to %d", c.Kind, c.Name, len(to), MaxRecipients)
	}
	key := make([]byte, contentKeySize)
	rand.Read(key)
	aead, bound, err := c.newAEAD(key)
	if err != nil {
		return nil, err
	}
	e := &Envelope{Version: envelopeVersion, Commitment: KeyCommitment(key), Ciphertext: aead.Seal(nil, nil, text, bound)}
	for _, r := range to {
		w, err := wrapContentKey(key, r, c)
		if err != nil {
			return nil, err
		}
		e.Keys = append(e.Keys, w)
	}
	slices.SortFunc(e.Keys, compareWrappedKeys)
	for i := range e.Keys[1:] {
		if e.Keys[i].Node == e.Keys[i+1].Node {
			return nil, fmt.Errorf("encrypt %s %s: recipient %s is listed twice", c.Kind, c.Name, e.Keys[i].Node)
		}
	}
	return e, nil
}

// newAEAD returns the AEAD for a content key, and the encoded context to use as associated data.
func (c SealContext) newAEAD(key []byte) (cipher.AEAD, []byte, error) {
	bound, err := record.Marshal(c)
	if err != nil {
		return nil, nil, fmt.Errorf("seal %s %s: %w", c.Kind, c.Name, err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return aead, bound, err
}

// hpkeInfo returns the HPKE info string, which binds a wrapped key to its context and recipient.
func (c SealContext) hpkeInfo(node perigee.NodeID) ([]byte, error) {
	bound, err := record.Marshal(c)
	return append(append([]byte("perigee seal v1\x00"), node...), append([]byte{0}, bound...)...), err
}

// KeyCommitment returns the Commitment of the envelope that a content key opens.
func KeyCommitment(key []byte) perigee.Digest {
	return digest.Sum(append([]byte("perigee content key v1\x00"), key...))
}

func wrapContentKey(key []byte, to Recipient, c SealContext) (WrappedKey, error) {
	public, err := envelopeKEM().NewPublicKey(to.Key)
	if err != nil {
		return WrappedKey{}, fmt.Errorf("encrypt %s %s for node %s: use the node's public encryption key: %w", c.Kind, c.Name, to.Node, err)
	}
	info, err := c.hpkeInfo(to.Node)
	if err != nil {
		return WrappedKey{}, err
	}
	sealed, err := hpke.Seal(public, hpke.HKDFSHA256(), hpke.AES256GCM(), info, key)
	if err != nil {
		return WrappedKey{}, fmt.Errorf("seal %s %s to %s: %w", c.Kind, c.Name, to.Node, err)
	}
	return WrappedKey{Node: to.Node, Key: sealed}, nil
}

func envelopeKEM() hpke.KEM { return hpke.DHKEM(ecdh.X25519()) }

func compareWrappedKeys(a, b WrappedKey) int { return cmp.Compare(a.Node, b.Node) }

// Marshal encodes the envelope.
func (e *Envelope) Marshal() ([]byte, error) { return record.Marshal(e) }

// ParseEnvelope decodes an envelope and checks its structure and limits. It does not decrypt it.
func ParseEnvelope(b []byte) (*Envelope, error) {
	const most = MaxPlaintextBytes + MaxRecipients*(wrappedKeySize+80) + 256
	if len(b) > most {
		return nil, fmt.Errorf("read encrypted envelope: %d bytes, the limit is %d", len(b), most)
	}
	e := new(Envelope)
	if err := record.Unmarshal(b, e); err != nil {
		return nil, fmt.Errorf("read encrypted envelope: %w", err)
	}
	switch {
	case e.Version != envelopeVersion:
		return nil, fmt.Errorf("read encrypted envelope: format version %d, this release reads %d", e.Version, envelopeVersion)
	case len(e.Ciphertext) < gcmOverhead || len(e.Ciphertext) > MaxPlaintextBytes+gcmOverhead:
		return nil, fmt.Errorf("read encrypted envelope: invalid ciphertext size of %d bytes", len(e.Ciphertext))
	case len(e.Keys) == 0 || len(e.Keys) > MaxRecipients:
		return nil, fmt.Errorf("read encrypted envelope: %d recipients: want 1 to %d", len(e.Keys), MaxRecipients)
	}
	for i, w := range e.Keys {
		if err := perigee.CheckLabel(string(w.Node)); err != nil {
			return nil, fmt.Errorf("read encrypted envelope: recipient: %w", err)
		}
		if len(w.Key) != wrappedKeySize || (i > 0 && e.Keys[i-1].Node >= w.Node) {
			return nil, fmt.Errorf("read encrypted envelope: recipient %s: invalid key size (%d bytes) or recipients out of order", w.Node, len(w.Key))
		}
	}
	return e, nil
}

// SealedTo reports whether the node is a recipient.
func (e *Envelope) SealedTo(id perigee.NodeID) bool {
	_, ok := slices.BinarySearchFunc(e.Keys, WrappedKey{Node: id}, compareWrappedKeys)
	return ok
}

// WithRecipient returns a copy of the envelope with an additional recipient. w comes from Node.Rewrap.
func (e *Envelope) WithRecipient(w WrappedKey) *Envelope {
	more := *e
	more.Keys = slices.DeleteFunc(slices.Clone(e.Keys), func(old WrappedKey) bool { return old.Node == w.Node })
	at, _ := slices.BinarySearchFunc(more.Keys, w, compareWrappedKeys)
	more.Keys = slices.Insert(more.Keys, at, w)
	return &more
}

// String returns the number of recipients and reveals none of the content.
func (e *Envelope) String() string { return fmt.Sprintf("envelope for %d nodes", len(e.Keys)) }

// SealingKey returns the public key for encrypting envelopes to this node.
func (n *Node) SealingKey() []byte {
	k, err := n.sealingKey()
	if err != nil {
		panic(err) // unreachable: all key sizes are fixed
	}
	return k.PublicKey().Bytes()
}

func (n *Node) sealingKey() (hpke.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, n.key.Seed(), nil, "perigee sealing key v1", 32)
	if err != nil {
		return nil, err
	}
	return envelopeKEM().DeriveKeyPair(seed)
}

// Unseal decrypts an envelope. It returns ErrNotRecipient if this node is not a recipient.
func (n *Node) Unseal(e *Envelope, c SealContext) ([]byte, error) {
	key, err := n.ContentKey(e, c)
	if err != nil {
		return nil, err
	}
	return e.Open(key, c)
}

// Open decrypts an envelope with the content key that matches its Commitment.
func (e *Envelope) Open(key []byte, c SealContext) ([]byte, error) {
	aead, bound, err := c.newAEAD(key)
	if err != nil {
		return nil, err
	}
	text, err := aead.Open(nil, nil, e.Ciphertext, bound)
	if err != nil {
		return nil, fmt.Errorf("open %s %s: decryption failed: the ciphertext was modified or belongs to a different value", c.Kind, c.Name)
	}
	return text, nil
}

// Rewrap re-encrypts an envelope's content key for another node. The caller must check that the node is allowed to read
// the content.
func (n *Node) Rewrap(e *Envelope, c SealContext, to Recipient) (WrappedKey, error) {
	key, err := n.ContentKey(e, c)
	if err != nil {
		return WrappedKey{}, err
	}
	return wrapContentKey(key, to, c)
}

// ContentKey returns the key that decrypts an envelope. It is as confidential as the value.
func (n *Node) ContentKey(e *Envelope, c SealContext) ([]byte, error) {
	id := n.Claims().ID
	at, ok := slices.BinarySearchFunc(e.Keys, WrappedKey{Node: id}, compareWrappedKeys)
	if !ok {
		return nil, fmt.Errorf("open %s %s: %w", c.Kind, c.Name, ErrNotRecipient)
	}
	private, err := n.sealingKey()
	if err != nil {
		return nil, err
	}
	info, err := c.hpkeInfo(id)
	if err != nil {
		return nil, err
	}
	key, err := hpke.Open(private, hpke.HKDFSHA256(), hpke.AES256GCM(), info, e.Keys[at].Key)
	if err != nil {
		return nil, fmt.Errorf("open %s %s: cannot decrypt the content key for %s: it was modified or belongs to a different envelope", c.Kind, c.Name, id)
	}
	if got := KeyCommitment(key); subtle.ConstantTimeCompare(got[:], e.Commitment[:]) != 1 {
		return nil, fmt.Errorf("open %s %s: the content key for node %s does not match the key that encrypted the value", c.Kind, c.Name, id)
	}
	return key, nil
}
