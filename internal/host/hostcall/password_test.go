package hostcall

import (
	"encoding/base64"
	"encoding/hex"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"
)

func TestBcryptMatchesReferenceAndChargesFuel(t *testing.T) {
	encode := base64.NewEncoding("./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789").WithPadding(base64.NoPadding).EncodeToString
	g, salt := newGuest(t), []byte("0123456789abcdef")
	for _, password := range []string{"", "pässword", strings.Repeat("x", maxBcryptPasswordBytes)} {
		hash := "$2b$05$" + encode(salt) + encode(g.bytes("kdf.bcrypt", password, salt, 5))
		if err := bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)); err != nil {
			t.Errorf("%q: %v", password, err)
		}
	}
	g.fuel = 10 * bcryptFuelPerRound
	if got := g.try("kdf.bcrypt", "", salt, maxBcryptCost); got != errOutOfFuel {
		t.Errorf("the highest cost with little fuel: %v", got)
	}
}

func TestArgon2MatchesReferenceAndEnforcesLimits(t *testing.T) {
	g := newGuest(t)
	const want = "350ac37222f436ccb5c0972f1ebd3bf6b958bf2071841362" // from the reference implementation
	if got := hex.EncodeToString(g.bytes("kdf.argon2", "argon2id", "password", "somesalt", 2, 64, 2, 24)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for code, passes := range map[string]int{CodeMemory: 1, CodeRange: 2} {
		if got := g.try("kdf.argon2", "argon2id", "", "somesalt", passes, maxArgon2KiBTimesPasses, 1, 24); codeOf(got) != code {
			t.Errorf("%d passes over the maximum memory: %v, want %s", passes, got, code)
		}
	}
}
