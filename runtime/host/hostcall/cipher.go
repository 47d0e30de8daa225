package hostcall

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/subtle"
	"encoding/binary"
	"math/big"
	"slices"

	"golang.org/x/crypto/chacha20"
	"golang.org/x/crypto/chacha20poly1305"
)

// The cipher operations begin with the same arguments: mode, key, IV and data. The modes "ecb", "cbc", "ctr" and "gcm"
// use AES.
const (
	cipherModeArgIndex = iota
	cipherKeyArgIndex
	cipherIVArgIndex
	cipherDataArgIndex

	modeChaCha        = "chacha20-poly1305"
	cipherFuelPerByte = 1
	fullAuthTagBytes  = 16
	maxNonceSize      = 1024
)

var (
	errInvalidIV         = Errorf("ERR_CRYPTO_INVALID_IV", "Invalid initialization vector")
	errUnknownCipherMode = Errorf(CodeUnsupported, "unknown cipher mode")
	errPadding           = Errorf("ERR_OSSL_BAD_DECRYPT", "bad decrypt: the key is wrong or the data is damaged")
	errBlockLength       = Errorf("ERR_OSSL_WRONG_FINAL_BLOCK_LENGTH", "wrong final block length")
	errAuthentication    = Errorf(CodeFailed, "Unsupported state or unable to authenticate data")
)

func (c *Call) newAES(key []byte) cipher.Block {
	block, err := aes.NewCipher(key)
	if err != nil {
		c.abortWithError("ERR_CRYPTO_INVALID_KEYLEN", "an AES key must have 16, 24 or 32 bytes, got %d", len(key))
	}
	return block
}

// copyCipherData returns a copy of the data to work on in place, with room for padding or a tag. It charges the fuel
// for all data at once, because even the largest input is processed in well under a second.
func (c *Call) copyCipherData() []byte {
	data := c.Bytes(cipherDataArgIndex)
	if err := c.Reserve(len(data)); err != nil {
		panic(opErrorPanic{err})
	}
	c.Charge(cipherFuelPerByte * len(data))
	return append(make([]byte, 0, len(data)+aes.BlockSize), data...)
}

// cipherBlocksOp implements cipher.blocks("cbc" or "ecb", key, IV, data, encrypt, use PKCS #7 padding).
func cipherBlocksOp(c *Call) (any, error) {
	return cryptBlocks(c.String(cipherModeArgIndex), c.newAES(c.Bytes(cipherKeyArgIndex)), c.Bytes(cipherIVArgIndex), c.copyCipherData(), c.Bool(4), c.Bool(5))
}

// cryptBlocks encrypts or decrypts data in place.
func cryptBlocks(mode string, block cipher.Block, iv, data []byte, encrypt, padded bool) ([]byte, error) {
	if encrypt && padded {
		n := aes.BlockSize - len(data)%aes.BlockSize
		data = append(data, bytes.Repeat([]byte{byte(n)}, n)...)
	}
	switch {
	case len(data)%aes.BlockSize != 0 || (padded && len(data) == 0):
		return nil, errBlockLength
	case mode == "ecb":
		crypt := block.Decrypt
		if encrypt {
			crypt = block.Encrypt
		}
		for b := range slices.Chunk(data, aes.BlockSize) {
			crypt(b, b)
		}
	case mode != "cbc":
		return nil, errUnknownCipherMode
	case len(iv) != aes.BlockSize:
		return nil, errInvalidIV
	case encrypt:
		cipher.NewCBCEncrypter(block, iv).CryptBlocks(data, data)
	default:
		cipher.NewCBCDecrypter(block, iv).CryptBlocks(data, data)
	}
	if padded && !encrypt {
		return unpad(data)
	}
	return data, nil
}

// unpad checks PKCS #7 padding in constant time and removes it.
func unpad(data []byte) ([]byte, error) {
	n := int(data[len(data)-1])
	good := subtle.ConstantTimeLessOrEq(1, n) & subtle.ConstantTimeLessOrEq(n, aes.BlockSize)
	for i := range aes.BlockSize {
		good &= subtle.ConstantTimeLessOrEq(n, i) | subtle.ConstantTimeByteEq(data[len(data)-1-i], byte(n))
	}
	if good == 0 {
		return nil, errPadding
	}
	return data[:len(data)-n], nil
}

// cipherXORKeyStream implements cipher.xor(mode, key, IV, data, offset, counter bits for "ctr"). It applies the key stream from a
// byte offset on, so that a guest can process a message in parts. It does not authenticate.
func cipherXORKeyStream(c *Call) (any, error) {
	data := c.copyCipherData()
	if c.String(cipherModeArgIndex) == "ctr" {
		offset := c.intArgInRange(4, 0, 1<<53, "the key stream offset must be between %d and %d bytes, got %d")
		bits := c.intArgInRange(5, 1, 128, "the AES-CTR counter length must be between %d and %d bits, got %d")
		return data, xorCTR(c.newAES(c.Bytes(cipherKeyArgIndex)), c.Bytes(cipherIVArgIndex), bits, offset, data)
	}
	return data, c.xorAEADKeyStream(c.intArgInRange(4, 0, MaxFrame, "the offset in an authenticated message must be between %d and %d bytes, got %d"), data)
}

// xorCTR applies AES-CTR with a counter in the low bits of the IV, which wraps around without a carry.
func xorCTR(block cipher.Block, iv []byte, bits, offset int, data []byte) error {
	if len(iv) != aes.BlockSize {
		return errInvalidIV
	}
	period := new(big.Int).Lsh(big.NewInt(1), uint(bits))
	if blocks := (offset + len(data) + aes.BlockSize - 1) / aes.BlockSize; period.Cmp(big.NewInt(int64(blocks))) < 0 {
		return Errorf(CodeFailed, "the message is too long for an AES-CTR counter of %d bits, which would repeat", bits)
	}
	nonce := new(big.Int).SetBytes(iv)
	counter := new(big.Int).Mod(nonce, period)
	nonce.Sub(nonce, counter)
	counter.Add(counter, big.NewInt(int64(offset/aes.BlockSize))).Mod(counter, period)

	skip := offset % aes.BlockSize
	beforeWrap := len(data)
	if left := new(big.Int).Sub(period, counter); left.BitLen() < 32 {
		beforeWrap = min(beforeWrap, int(left.Int64())*aes.BlockSize-skip)
	}
	xorSkippingKeyStream(cipher.NewCTR(block, counter.Add(counter, nonce).FillBytes(make([]byte, aes.BlockSize))), skip, data[:beforeWrap])
	xorSkippingKeyStream(cipher.NewCTR(block, nonce.FillBytes(make([]byte, aes.BlockSize))), 0, data[beforeWrap:])
	return nil
}

func xorSkippingKeyStream(stream cipher.Stream, skip int, data []byte) {
	skipped := make([]byte, skip)
	stream.XORKeyStream(skipped, skipped)
	stream.XORKeyStream(data, data)
}

// xorAEADKeyStream applies the key stream of an authenticated cipher.
func (c *Call) xorAEADKeyStream(offset int, data []byte) error {
	aead, err := c.newAEAD()
	if err != nil {
		return err
	}
	if c.String(cipherModeArgIndex) == modeChaCha {
		stream, err := chacha20.NewUnauthenticatedCipher(c.Bytes(cipherKeyArgIndex), c.Bytes(cipherIVArgIndex))
		if err != nil {
			return err
		}
		stream.SetCounter(uint32(1 + offset/64)) // Block 0 is the key for Poly1305.
		xorSkippingKeyStream(stream, offset%64, data)
		return nil
	}
	// GCM derives its first counter from the IV. Decrypting the first block of the key stream recovers that counter.
	block := c.newAES(c.Bytes(cipherKeyArgIndex))
	counter := aead.Seal(nil, c.Bytes(cipherIVArgIndex), make([]byte, aes.BlockSize), nil)[:aes.BlockSize]
	block.Decrypt(counter, counter)
	return xorCTR(block, counter, 32, offset, data)
}

func (c *Call) newAEAD() (cipher.AEAD, error) {
	switch mode, n := c.String(cipherModeArgIndex), len(c.Bytes(cipherIVArgIndex)); {
	case n == 0 || n > maxNonceSize || (mode == modeChaCha && n != chacha20poly1305.NonceSize):
		return nil, errInvalidIV
	case mode == modeChaCha:
		return chacha20poly1305.New(c.Bytes(cipherKeyArgIndex))
	case mode == "gcm":
		return cipher.NewGCMWithNonceSize(c.newAES(c.Bytes(cipherKeyArgIndex)), n)
	}
	return nil, errUnknownCipherMode
}

// cipherSeal implements cipher.seal(mode, key, IV, data, additional data, tag length) and returns ciphertext and tag.
func cipherSeal(c *Call) (any, error) {
	aead, err := c.newAEAD()
	if err != nil {
		return nil, err
	}
	data, additional, tagLength := c.copyCipherData(), c.Bytes(4), c.intArgInRange(5, 4, fullAuthTagBytes, tagLengthErrorFormat)
	c.Charge(cipherFuelPerByte * len(additional))
	return aead.Seal(data[:0], c.Bytes(cipherIVArgIndex), data, additional)[:len(data)+tagLength], nil
}

// cipherOpen implements cipher.open, the inverse of cipher.seal.
func cipherOpen(c *Call) (any, error) {
	aead, err := c.newAEAD()
	if err != nil {
		return nil, err
	}
	data, additional, tagLength := c.copyCipherData(), c.Bytes(4), c.intArgInRange(5, 4, fullAuthTagBytes, tagLengthErrorFormat)
	c.Charge(cipherFuelPerByte * len(additional))
	if n := len(data) - tagLength; n >= 0 && tagLength < fullAuthTagBytes {
		// Go only verifies full tags here. Sealing the plaintext again supplies the bytes that were cut off.
		c.Charge(2 * cipherFuelPerByte * n)
		if err := c.xorAEADKeyStream(0, data[:n]); err != nil {
			return nil, err
		}
		data = aead.Seal(data[:0], c.Bytes(cipherIVArgIndex), data[:n], additional)
		copy(data[n:], c.Bytes(cipherDataArgIndex)[n:])
	}
	plain, err := aead.Open(data[:0], c.Bytes(cipherIVArgIndex), data, additional)
	if err != nil {
		return nil, errAuthentication
	}
	return plain, nil
}

const tagLengthErrorFormat = "the authentication tag length must be between %d and %d bytes, got %d"

// keyWrapIV is the integrity check value of AES key wrap (RFC 3394).
const keyWrapIV = "\xa6\xa6\xa6\xa6\xa6\xa6\xa6\xa6"

// cipherWrap implements cipher.wrap(key, data).
func cipherWrap(c *Call) (any, error) {
	block, data := c.newAES(c.Bytes(0)), append([]byte(keyWrapIV), c.keyWrapInputArg(16)...)
	n := len(data)/8 - 1
	for step := range 6 * n {
		keyWrapStep(block.Encrypt, data, step%n+1)
		subtle.XORBytes(data, data, binary.BigEndian.AppendUint64(nil, uint64(step+1)))
	}
	return data, nil
}

// cipherUnwrap implements cipher.unwrap(key, data).
func cipherUnwrap(c *Call) (any, error) {
	block, data := c.newAES(c.Bytes(0)), bytes.Clone(c.keyWrapInputArg(24))
	n := len(data)/8 - 1
	for step := 6*n - 1; step >= 0; step-- {
		subtle.XORBytes(data, data, binary.BigEndian.AppendUint64(nil, uint64(step+1)))
		keyWrapStep(block.Decrypt, data, step%n+1)
	}
	if subtle.ConstantTimeCompare(data[:8], []byte(keyWrapIV)) == 0 {
		return nil, errAuthentication
	}
	return data[8:], nil
}

func (c *Call) keyWrapInputArg(shortest int) []byte {
	data := c.Bytes(1)
	if len(data) < shortest || len(data) > processingChunkSize || len(data)%8 != 0 {
		c.abortWithError(CodeRange, "AES-KW needs a multiple of 8 bytes between %d and %d, got %d", shortest, processingChunkSize, len(data))
	}
	c.Charge(40 * cipherFuelPerByte * len(data))
	return data
}

// keyWrapStep performs one step of AES key wrap: it applies crypt to the block formed by the 8-byte words 0 and i of
// data.
func keyWrapStep(crypt func(dst, src []byte), data []byte, i int) {
	b := slices.Concat(data[:8], data[8*i:][:8])
	crypt(b, b)
	copy(data, b[:8])
	copy(data[8*i:], b[8:])
}
