package hostcall

import (
	"crypto"
	_ "crypto/md5" // The hash packages register themselves with package crypto.
	_ "crypto/sha1"
	_ "crypto/sha256"
	_ "crypto/sha3"
	_ "crypto/sha512"
	"crypto/subtle"
	"encoding"
	"hash"
	"io"
	"maps"
	"slices"
)

// hashesByName are the supported hash functions by their OpenSSL names.
var hashesByName = map[string]crypto.Hash{
	"md5": crypto.MD5, "sha1": crypto.SHA1,
	"sha224": crypto.SHA224, "sha256": crypto.SHA256, "sha384": crypto.SHA384, "sha512": crypto.SHA512,
	"sha512-224": crypto.SHA512_224, "sha512-256": crypto.SHA512_256,
	"sha3-224": crypto.SHA3_224, "sha3-256": crypto.SHA3_256, "sha3-384": crypto.SHA3_384, "sha3-512": crypto.SHA3_512,
}

const (
	// processingChunkSize is the amount of data that is processed between two checks of fuel and deadline.
	processingChunkSize = 64 << 10
	// hashFuelPerByte is the cost of hashing one byte.
	hashFuelPerByte = 1
)

func (c *Call) hashByName(name string) crypto.Hash {
	h, ok := hashesByName[name]
	if !ok {
		c.abortWithError("ERR_CRYPTO_INVALID_DIGEST", "the digest %.40q is not supported: use MD5, SHA-1, SHA-2 or SHA-3", name)
	}
	return h
}

// writeToHash writes data to a hash and charges for it.
func (c *Call) writeToHash(h io.Writer, data []byte) {
	for chunk := range slices.Chunk(data, processingChunkSize) {
		c.Charge(hashFuelPerByte * len(chunk))
		_, _ = h.Write(chunk) // Hashes never fail.
	}
}

// hashNames implements hash.names().
func hashNames(*Call) (any, error) { return slices.Sorted(maps.Keys(hashesByName)), nil }

// hashUpdate implements hash.update(name, data, HMAC key or null, state or null) and returns the next state.
func hashUpdate(c *Call) (any, error) {
	return c.hashFromStateArg().(encoding.BinaryMarshaler).MarshalBinary()
}

// hashDigest implements hash.digest with the arguments of hash.update and returns the digest.
func hashDigest(c *Call) (any, error) {
	h := c.hashFromStateArg()
	sum := h.Sum(nil)
	if !c.Has(2) {
		return sum, nil
	}
	c.startHMAC(h, c.Bytes(2), hmacOuterPad)
	h.Write(sum)
	return h.Sum(nil), nil
}

func (c *Call) hashFromStateArg() hash.Hash {
	h := c.hashByName(c.String(0)).New()
	if c.Has(3) {
		if !restoreHash(h, c.Bytes(3)) {
			c.abortWithError(CodeType, "invalid hash state")
		}
	} else if c.Has(2) {
		c.startHMAC(h, c.Bytes(2), hmacInnerPad)
	}
	c.writeToHash(h, c.Bytes(1))
	return h
}

// restoreHash loads a state and reports whether it accepts more input. SHA-3 panics on a state that does not.
func restoreHash(h hash.Hash, state []byte) (ok bool) {
	defer func() { _ = recover() }()
	err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(state)
	h.Write(nil)
	return err == nil
}

const hmacInnerPad, hmacOuterPad = 0x36, 0x5c

// startHMAC resets h and writes the padded key (RFC 2104). Package crypto/hmac cannot export its state to the guest.
func (c *Call) startHMAC(h hash.Hash, key []byte, pad byte) {
	if len(key) > h.BlockSize() {
		h.Reset()
		c.writeToHash(h, key)
		key = h.Sum(nil)
	}
	block := make([]byte, h.BlockSize())
	copy(block, key)
	for i := range block {
		block[i] ^= pad
	}
	h.Reset()
	h.Write(block)
}

// bytesEqual implements bytes.equal(a, b), whose duration depends only on the lengths.
func bytesEqual(c *Call) (any, error) {
	c.Charge(len(c.Bytes(0)))
	return subtle.ConstantTimeCompare(c.Bytes(0), c.Bytes(1)) == 1, nil
}
