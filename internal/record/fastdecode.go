package record

import (
	"crypto/ed25519"

	"github.com/perigee-edge/perigee"
)

// At startup a node decodes records that it has already validated. After a few years these can include a hundred
// thousand tokens, redemptions and function removals. The zero-copy decoder in this file reads them ten times faster.
// It handles the common cases and falls back to the general decoder for the rest. TestAgain checks that both agree.

// cursor reads deterministic CBOR from b. On unexpected input it sets bad, after which all results are meaningless.
type cursor struct {
	b   []byte
	bad bool
}

// CBOR's major types.
const (
	cborUint  = 0
	cborBytes = 2
	cborText  = 3
	cborArray = 4
	cborMap   = 5
)

// head reads the header of an item of the given major type and returns its value or length.
func (c *cursor) head(major byte) (n uint64) {
	if c.bad || len(c.b) == 0 || c.b[0]>>5 != major {
		c.bad = true
		return 0
	}
	short := c.b[0] & 31
	c.b = c.b[1:]
	if short < 24 {
		return uint64(short)
	}
	size := 1 << (short - 24)
	if short > 27 || len(c.b) < size {
		c.bad = true
		return 0
	}
	for _, b := range c.b[:size] {
		n = n<<8 | uint64(b)
	}
	c.b = c.b[size:]
	return n
}

// string reads a byte or text string. The result aliases the input.
func (c *cursor) string(major byte) []byte {
	n := c.head(major)
	if n > uint64(len(c.b)) {
		c.bad = true
	}
	if c.bad {
		return nil
	}
	s := c.b[:n:n]
	c.b = c.b[n:]
	return s
}

func (c *cursor) text() string  { return string(c.string(cborText)) }
func (c *cursor) bytes() []byte { return c.string(cborBytes) }

func (c *cursor) digest() (d perigee.Digest) {
	b := c.bytes()
	c.bad = c.bad || len(b) != len(d)
	copy(d[:], b)
	return d
}

// readList reads an array of at most maxParents items.
func readList[T any](c *cursor, item func() T) []T {
	n := c.head(cborArray)
	if n > maxParents {
		c.bad = true
	}
	if c.bad {
		return nil
	}
	out := make([]T, n)
	for i := range out {
		out[i] = item()
	}
	return out
}

// fields reads a map, calling field to consume the value of each key.
func (c *cursor) fields(field func(key []byte)) {
	for n := c.head(cborMap); n > 0 && !c.bad; n-- {
		field(c.string(cborText))
	}
}

// fastDecode decodes the envelope of a token, redemption, revision or pointer. It returns nil for anything else.
func fastDecode(b []byte) *Record {
	c := &cursor{b: b}
	if c.head(cborArray) != 9 || c.head(cborUint) != Version {
		return nil
	}
	r := &Record{Version: Version, Cluster: perigee.ClusterID(c.text())}
	epoch := c.head(cborUint)
	r.Epoch = uint32(epoch)
	switch string(c.string(cborText)) {
	case string(KindToken):
		r.Kind = KindToken
	case string(KindRedeem):
		r.Kind = KindRedeem
	case string(KindRevision):
		r.Kind = KindRevision
	case string(KindPointer):
		r.Kind = KindPointer
	default:
		return nil
	}
	r.Key, r.HLC = perigee.KeyID(c.text()), HLC(c.head(cborUint))
	r.Parents = readList(c, c.digest)
	r.Payload, r.Signature = c.bytes(), c.bytes()
	if c.bad || len(c.b) > 0 || uint64(r.Epoch) != epoch || len(r.Signature) != ed25519.SignatureSize {
		return nil
	}
	return r
}

// OpenTrusted is a faster Open for a record returned by DecodeTrusted. The payload aliases the record's bytes.
func (r *Record) OpenTrusted() (Payload, error) {
	c := &cursor{b: r.Payload}
	var p Payload
	switch r.Kind {
	case KindToken:
		p = c.token()
	case KindRedeem:
		p = c.redeem()
	case KindPointer:
		p = c.pointer()
	default:
		return r.Open()
	}
	if c.bad || len(c.b) > 0 {
		return r.Open()
	}
	return p, nil
}

func (c *cursor) token() *Token {
	t := &Token{}
	c.fields(func(key []byte) {
		switch string(key) {
		case "kind":
			t.Kind = TokenKind(c.text())
		case "public":
			t.Public = c.bytes()
		case "signer":
			t.Signer = perigee.NodeID(c.text())
		case "expires":
			t.Expires = int64(c.head(cborUint))
			c.bad = c.bad || t.Expires < 0
		case "scope":
			c.scope(&t.Scope)
		default:
			c.bad = true
		}
	})
	return t
}

func (c *cursor) scope(s *Scope) {
	c.fields(func(key []byte) {
		switch string(key) {
		case "functions":
			s.Functions = readList(c, c.text)
		case "hosts":
			s.Hosts = readList(c, c.text)
		case "placements":
			s.Placements = readList(c, c.text)
		default:
			c.bad = true
		}
	})
}

func (c *cursor) redeem() *Redeem {
	r := &Redeem{}
	c.fields(func(key []byte) {
		switch string(key) {
		case "token":
			r.Token = perigee.KeyID(c.text())
		case "public":
			r.Public = c.bytes()
		case "node":
			r.Node = perigee.NodeID(c.text())
		case "proof":
			r.Proof = c.bytes()
		case "chain":
			r.Chain = readList(c, c.bytes)
		default:
			c.bad = true
		}
	})
	return r
}

func (c *cursor) pointer() *Pointer {
	p := &Pointer{}
	c.fields(func(key []byte) {
		switch string(key) {
		case "function":
			p.Function = c.text()
		case "revision":
			p.Revision = c.digest()
		case "rollout":
			p.Rollout = c.text()
		case "past":
			p.Past = readList(c, c.digest)
		default:
			c.bad = true
		}
	})
	return p
}
