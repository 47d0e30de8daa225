package hostcall

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"testing"

	"golang.org/x/crypto/argon2"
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
	for code, passes := range map[string]int{CodeMemory: 1, CodeRange: 5} {
		if got := g.try("kdf.argon2", "argon2id", "", "somesalt", passes, maxArgon2KiB, 1, 24); codeOf(got) != code {
			t.Errorf("%d passes over the maximum memory: %v, want %s", passes, got, code)
		}
	}
	g.fuel = 1000 * argon2FuelPerKiBPass
	if got := g.try("kdf.argon2", "argon2id", "", "somesalt", maxArgon2KiBTimesPasses/64, 64, 1, 24); got != errOutOfFuel {
		t.Errorf("the most passes with little fuel: %v", got)
	}
}

func TestArgon2MatchesRFC9106AndTheLibrary(t *testing.T) {
	g := newGuest(t)
	repeat := func(b byte, n int) []byte { return bytes.Repeat([]byte{b}, n) }
	for variant, want := range map[string]string{
		"argon2d":  "512b391b6f1162975371d30919734294f868e3be3984f3c1a13a4db9fabe4acb",
		"argon2i":  "c814d9d1dc7f37aa13f0d77f2494bda1c8de6b016dd388d29952a4c4672b6ce8",
		"argon2id": "0d640df58d78766c08c037a34a8b53c9d01ef0452d75b65eb52520e96b01e659",
	} {
		if got := hex.EncodeToString(g.bytes("kdf.argon2full", variant, repeat(1, 32), repeat(2, 16), 3, 32, 4, 32, 0x13, repeat(3, 8), repeat(4, 12))); got != want {
			t.Errorf("%s: got %s, want %s", variant, got, want)
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		passes, lanes, length := 1+random.IntN(3), 1+random.IntN(4), 4+random.IntN(200)
		memory := 8*lanes + random.IntN(1500)
		for variant, derive := range map[string]func(_, _ []byte, _, _ uint32, _ uint8, _ uint32) []byte{"argon2i": argon2.Key, "argon2id": argon2.IDKey} {
			want := derive([]byte("password"), []byte("somesalt"), uint32(passes), uint32(memory), uint8(lanes), uint32(length))
			if got := g.bytes("kdf.argon2", variant, "password", "somesalt", passes, memory, lanes, length); !bytes.Equal(got, want) {
				t.Errorf("%s with %d passes, %d KiB, %d lanes and length %d differs", variant, passes, memory, lanes, length)
			}
		}
	}
}
