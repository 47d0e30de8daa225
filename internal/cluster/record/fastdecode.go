package record

import (
	"crypto/ed25519"

	"github.com/perigee-edge/perigee"
)

// At startup a node decodes records that it has already validated. After a few years these can include a hundred
// thousand tokens, redemptions and function removals. The zero-copy decoder in this file reads them ten times faster.
// It handles the common cases and falls back to the general decoder for the rest. TestFastAndValidatingDecodersReturnSameRecord checks that both agree.

// cborReader reads deterministic CBOR from b. On unexpected input it sets failed, after which all results are
// meaningless.
type cborReader struct {
	b      []byte
	failed bool
}

// CBOR's major types.
const (
	cborUint  = 0
	cborBytes = 2
	cborText  = 3
	cborArray = 4
	cborMap   = 5
)

// readHeader reads the header of an item of the given major type and returns its value or length.
func (c *cborReader) readHeader(major byte) (n uint64) {
	if c.failed || len(c.b) == 0 || c.b[0]>>5 != major {
		c.failed = true
		return 0
	}
	short := c.b[0] & 31
	c.b = c.b[1:]
	if short < 24 {
		return uint64(short)
	}
	size := 1 << (short - 24)
	if short > 27 || len(c.b) < size {
		c.failed = true
		return 0
	}
	for _, b := range c.b[:size] {
		n = n<<8 | uint64(b)
	}
	c.b = c.b[size:]
	return n
}

// readString reads a byte or text string. The result aliases the input.
func (c *cborReader) readString(major byte) []byte {
	n := c.readHeader(major)
	if n > uint64(len(c.b)) {
		c.failed = true
	}
	if c.failed {
		return nil
	}
	s := c.b[:n:n]
	c.b = c.b[n:]
	return s
}

func (c *cborReader) readText() string  { return string(c.readString(cborText)) }
func (c *cborReader) readBytes() []byte { return c.readString(cborBytes) }

func (c *cborReader) readDigest() (d perigee.Digest) {
	b := c.readBytes()
	c.failed = c.failed || len(b) != len(d)
	copy(d[:], b)
	return d
}

// readList reads an array of at most maxParents items.
func readList[T any](c *cborReader, item func() T) []T {
	n := c.readHeader(cborArray)
	if n > maxParents {
		c.failed = true
	}
	if c.failed {
		return nil
	}
	out := make([]T, n)
	for i := range out {
		out[i] = item()
	}
	return out
}

// readMap reads a map, calling field to consume the value of each key.
func (c *cborReader) readMap(field func(key []byte)) {
	for n := c.readHeader(cborMap); n > 0 && !c.failed; n-- {
		field(c.readString(cborText))
	}
}

// fastDecode decodes the envelope of a token, redemption, revision or deployment (Pointer) record. It returns nil for
// anything else.
func fastDecode(b []byte) *Record {
	c := &cborReader{b: b}
	if c.readHeader(cborArray) != 9 || c.readHeader(cborUint) != Version {
		return nil
	}

	r := &Record{Version: Version, Cluster: perigee.ClusterID(c.readText())}
	epoch := c.readHeader(cborUint)
	r.Epoch = uint32(epoch)
	switch string(c.readString(cborText)) {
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
	r.Key, r.HLC = perigee.KeyID(c.readText()), HLC(c.readHeader(cborUint))
	r.Parents = readList(c, c.readDigest)
	r.Payload, r.Signature = c.readBytes(), c.readBytes()

	malformed := c.failed || len(c.b) > 0
	if malformed || uint64(r.Epoch) != epoch || len(r.Signature) != ed25519.SignatureSize {
		return nil
	}
	return r
}

// OpenTrusted is a faster Open for a record returned by DecodeTrusted. The payload aliases the record's bytes.
func (r *Record) OpenTrusted() (Payload, error) {
	c := &cborReader{b: r.Payload}
	var p Payload
	switch r.Kind {
	case KindToken:
		p = c.readToken()
	case KindRedeem:
		p = c.readRedeem()
	case KindPointer:
		p = c.readPointer()
	default:
		return r.Open()
	}
	if c.failed || len(c.b) > 0 {
		return r.Open()
	}
	return p, nil
}

func (c *cborReader) readToken() *Token {
	t := &Token{}
	c.readMap(func(key []byte) {
		switch string(key) {
		case "kind":
			t.Kind = TokenKind(c.readText())
		case "public":
			t.Public = c.readBytes()
		case "signer":
			t.Signer = perigee.NodeID(c.readText())
		case "expires":
			t.Expires = int64(c.readHeader(cborUint))
			c.failed = c.failed || t.Expires < 0
		case "name":
			t.Name = c.readText()
		case "scope":
			c.readScope(&t.Scope)
		default:
			c.failed = true
		}
	})
	return t
}

func (c *cborReader) readScope(s *Scope) {
	c.readMap(func(key []byte) {
		switch string(key) {
		case "functions":
			s.Functions = readList(c, c.readText)
		case "hosts":
			s.Hosts = readList(c, c.readText)
		case "placements":
			s.Placements = readList(c, c.readText)
		default:
			c.failed = true
		}
	})
}

func (c *cborReader) readRedeem() *Redeem {
	r := &Redeem{}
	c.readMap(func(key []byte) {
		switch string(key) {
		case "token":
			r.Token = perigee.KeyID(c.readText())
		case "public":
			r.Public = c.readBytes()
		case "node":
			r.Node = perigee.NodeID(c.readText())
		case "proof":
			r.Proof = c.readBytes()
		case "chain":
			r.Chain = readList(c, c.readBytes)
		default:
			c.failed = true
		}
	})
	return r
}

func (c *cborReader) readPointer() *Pointer {
	p := &Pointer{}
	c.readMap(func(key []byte) {
		switch string(key) {
		case "function":
			p.Function = c.readText()
		case "revision":
			p.Revision = c.readDigest()
		case "rollout":
			p.Rollout = c.readText()
		case "past":
			p.Past = readList(c, c.readDigest)
		default:
			c.failed = true
		}
	})
	return p
}
