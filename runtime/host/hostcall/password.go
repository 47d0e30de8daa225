package hostcall

import (
	"slices"

	//lint:ignore SA1019 bcrypt is defined in terms of Blowfish.
	"golang.org/x/crypto/blowfish"
)

const (
	maxBcryptCost          = 18
	maxBcryptPasswordBytes = 72
	bcryptSaltSize         = 16
	bcryptFuelPerRound     = 50_000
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
