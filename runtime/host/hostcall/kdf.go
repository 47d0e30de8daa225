package hostcall

import (
	"crypto"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/subtle"
	"encoding/binary"

	//lint:ignore SA1019 scrypt is defined in terms of the Salsa20/8 core, which only this package exports.
	"golang.org/x/crypto/salsa20/salsa"
)

// The library functions for PBKDF2 and scrypt cannot be interrupted, so their loops are written out here to charge fuel
// and to stop at the deadline. The tests compare them with the libraries.

// Limits of key derivation.
const (
	maxKDFBytes     = 1 << 20    // bytes of output, and of a password, salt or label
	maxPBKDF2Rounds = 10_000_000 // iterations times output blocks
	maxScryptWork   = 1 << 24    // N * r * p; OWASP recommends 2^20
)

const (
	hmacFuelPerBlockByte = 4  // per byte of the hash's block size, for one HMAC of a short message
	salsaFuelPerBlock    = 64 // per 64-byte block of scrypt
)

const keyLengthErrorFormat = "the derived key length must be between %d and %d bytes, got %d"

// kdfInputArg returns a password, a salt or a label.
func (c *Call) kdfInputArg(i int) []byte {
	b := c.Bytes(i)
	if len(b) > maxKDFBytes {
		c.abortWithError(CodeRange, "an input to key derivation has %d bytes; the limit is %d", len(b), maxKDFBytes)
	}
	c.Charge(hashFuelPerByte * len(b))
	return b
}

// kdfPBKDF2 implements kdf.pbkdf2(hash, password, salt, iterations, length).
func kdfPBKDF2(c *Call) (any, error) {
	return c.pbkdf2(c.hashByName(c.String(0)), c.kdfInputArg(1), c.kdfInputArg(2), c.Int(3), c.intArgInRange(4, 0, maxKDFBytes, keyLengthErrorFormat)), nil
}

// pbkdf2 derives a key as in RFC 8018, section 5.2.
func (c *Call) pbkdf2(h crypto.Hash, password, salt []byte, iterations, length int) []byte {
	const batch = 256 // iterations between two fuel charges
	blocks := (length + h.Size() - 1) / h.Size()
	if limit := maxPBKDF2Rounds / max(blocks, 1); iterations < 1 || iterations > limit {
		c.abortWithError(CodeRange, "PBKDF2 iterations must be between 1 and %d for a key of %d bytes, got %d", limit, length, iterations)
	}
	mac := hmac.New(h.New, password)
	key := make([]byte, blocks*h.Size())
	var u []byte
	for block := range blocks {
		sum := key[block*h.Size():][:h.Size()]
		c.writeToHash(mac, salt)
		u = binary.BigEndian.AppendUint32(u[:0], uint32(block+1))
		for i := range iterations {
			if i%batch == 0 {
				c.Charge(min(batch, iterations-i) * hmacFuelPerBlockByte * mac.BlockSize())
			}
			mac.Write(u)
			u = mac.Sum(u[:0])
			mac.Reset()
			subtle.XORBytes(sum, sum, u)
		}
	}
	return key[:length]
}

// kdfHKDF implements kdf.hkdf(hash, secret, salt, info, length).
func kdfHKDF(c *Call) (any, error) {
	h, info := c.hashByName(c.String(0)), c.Bytes(3)
	length := c.intArgInRange(4, 0, 255*h.Size(), keyLengthErrorFormat)
	if len(info) > processingChunkSize {
		return nil, Errorf(CodeRange, "the HKDF info has %d bytes; the limit is %d", len(info), processingChunkSize)
	}
	c.Charge((length/h.Size() + 1) * (hmacFuelPerBlockByte*h.New().BlockSize() + hashFuelPerByte*len(info)))
	return hkdf.Key(h.New, c.kdfInputArg(1), c.kdfInputArg(2), string(info), length)
}

// kdfScrypt implements kdf.scrypt(password, salt, N, r, p, length) as in RFC 7914.
func kdfScrypt(c *Call) (any, error) {
	const code = "ERR_CRYPTO_INVALID_SCRYPT_PARAMS"
	password, salt := c.kdfInputArg(0), c.kdfInputArg(1)
	n, r, p, length := c.Int(2), c.Int(3), c.Int(4), c.intArgInRange(5, 0, maxKDFBytes, keyLengthErrorFormat)
	if n < 2 || n&(n-1) != 0 || r < 1 || p < 1 {
		return nil, Errorf(code, "invalid scrypt parameters: N must be a power of 2 above 1, and r and p must be positive")
	}
	if n > maxScryptWork/r/p || 128*r*p > maxKDFBytes {
		return nil, Errorf(code, "invalid scrypt parameters: N*r*p must not exceed %d, and r*p must not exceed %d", maxScryptWork, maxKDFBytes/128)
	}
	size := 128 * r
	if err := c.Reserve(size * (n + p + 1)); err != nil {
		return nil, err
	}
	blocks := c.pbkdf2(crypto.SHA256, password, salt, 1, p*size)
	table, mixed := make([]byte, n*size), make([]byte, size)
	for lane := range p {
		x := blocks[lane*size:][:size]
		for i := range n {
			entry := table[i*size:][:size]
			copy(entry, x)
			c.scryptBlockMix(x, entry)
		}
		for range n {
			j := int(binary.LittleEndian.Uint32(x[size-64:])) & (n - 1)
			subtle.XORBytes(mixed, x, table[j*size:])
			c.scryptBlockMix(x, mixed)
		}
	}
	return c.pbkdf2(crypto.SHA256, password, blocks, 1, length), nil
}

// scryptBlockMix implements the BlockMix function of RFC 7914, section 4. It writes the even blocks to the first half
// of out and the odd ones to the second.
func (c *Call) scryptBlockMix(out, in []byte) {
	c.Charge(salsaFuelPerBlock * len(in) / 64)
	x := [64]byte(in[len(in)-64:])
	for i := range len(in) / 64 {
		subtle.XORBytes(x[:], x[:], in[i*64:])
		salsa.Core208(&x, &x)
		copy(out[i%2*len(in)/2+i/2*64:], x[:])
	}
}
