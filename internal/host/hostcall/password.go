package hostcall

import (
	"slices"

	"golang.org/x/crypto/argon2"
	//lint:ignore SA1019 bcrypt is defined in terms of Blowfish.
	"golang.org/x/crypto/blowfish"
)

const (
	maxBcryptCost          = 18
	maxBcryptPasswordBytes = 72
	bcryptSaltSize         = 16
	bcryptFuelPerRound     = 50_000

	// maxArgon2KiBTimesPasses limits memory in KiB times passes. Argon2 cannot be interrupted, and this much takes about 0.5 s.
	maxArgon2KiBTimesPasses = 512 << 10
	argon2FuelPerKiBPass    = 1000
)

// kdfBcrypt implements kdf.bcrypt(password, salt, cost) and returns the 23 bytes of the hash. Package bcrypt cannot be
// interrupted and does not accept a salt.
func kdfBcrypt(c *Call) (any, error) {
	password, salt, cost := c.Bytes(0), c.Bytes(1), c.intArgInRange(2, 4, maxBcryptCost, "the bcrypt cost must be between %d and %d, got %d")
	if len(password) > maxBcryptPasswordBytes || len(salt) != bcryptSaltSize {
		return nil, Errorf(CodeRange, "bcrypt needs a password of at most %d bytes and a salt of %d bytes", maxBcryptPasswordBytes, bcryptSaltSize)
	}
	key := slices.Concat(password, []byte{0})
	cipher, err := blowfish.NewSaltedCipher(key, salt)
	if err != nil {
		return nil, err
	}
	for range 1 << cost {
		c.Charge(bcryptFuelPerRound)
		blowfish.ExpandKey(key, cipher)
		blowfish.ExpandKey(salt, cipher)
	}
	hash := []byte("OrpheanBeholderScryDoubt")
	for block := range slices.Chunk(hash, blowfish.BlockSize) {
		for range 64 {
			cipher.Encrypt(block, block)
		}
	}
	return hash[:len(hash)-1], nil
}

// kdfArgon2 implements kdf.argon2("argon2i" or "argon2id", password, salt, passes, memory in KiB, lanes, length).
func kdfArgon2(c *Call) (any, error) {
	derive := argon2.IDKey
	if variant := c.String(0); variant == "argon2i" {
		derive = argon2.Key
	} else if variant != "argon2id" {
		return nil, Errorf(CodeUnsupported, "the variant %.20q is not supported: use argon2id or argon2i", variant)
	}
	lanes := c.intArgInRange(5, 1, 16, "the Argon2 parallelism must be between %d and %d, got %d")
	memory := c.intArgInRange(4, 8*lanes, maxArgon2KiBTimesPasses, "the Argon2 memory cost must be between %d and %d KiB, got %d")
	passes := c.intArgInRange(3, 1, min(64, maxArgon2KiBTimesPasses/memory), "the Argon2 time cost must be between %d and %d, got %d")
	length := c.intArgInRange(6, 4, 1024, "the Argon2 hash length must be between %d and %d bytes, got %d")
	if err := c.Reserve(memory << 10); err != nil {
		return nil, err
	}
	c.Charge(argon2FuelPerKiBPass * memory * passes)
	return derive(c.kdfInputArg(1), c.kdfInputArg(2), uint32(passes), uint32(memory), uint8(lanes), uint32(length)), nil
}
