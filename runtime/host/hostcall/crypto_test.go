package hostcall

import (
	"bytes"
	"crypto/hmac"
	"crypto/pbkdf2"
	"encoding/hex"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"golang.org/x/crypto/scrypt"
)

// These tests cover the constructions that this package writes out itself. The differential suite compares all
// algorithms with Node.js.

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return b
}

func wantBytes(t *testing.T, name string, got, want []byte) {
	t.Helper()
	if !bytes.Equal(got, want) {
		t.Errorf("%s: got %d bytes %.32x, want %d bytes %.32x", name, len(got), got, len(want), want)
	}
}

// TestPartialHMACCanBeFinishedInAnotherGuestInstance continues each HMAC in another session, as a guest does after its
// snapshot.
func TestPartialHMACCanBeFinishedInAnotherGuestInstance(t *testing.T) {
	data := randomBytes(300)
	for name, h := range hashesByName {
		for _, size := range []int{0, h.New().BlockSize(), h.New().BlockSize() + 1} {
			key := randomBytes(size)
			mac := hmac.New(h.New, key)
			mac.Write(data)
			state := newGuest(t).must("hash.update", name, data[:199], key)
			wantBytes(t, name, newGuest(t).bytes("hash.digest", name, data[199:], key, state), mac.Sum(nil))
		}
	}
}

func TestPBKDF2AndScryptMatchReference(t *testing.T) {
	g := newGuest(t)
	for name, h := range hashesByName {
		want, _ := pbkdf2.Key(h.New, "password", []byte("salt"), 300, 70)
		wantBytes(t, "PBKDF2 with "+name, g.bytes("kdf.pbkdf2", name, "password", "salt", 300, 70), want)
	}
	for _, p := range [][3]int{{2, 1, 1}, {64, 3, 5}, {1024, 8, 1}} {
		want, _ := scrypt.Key([]byte("password"), []byte("salt"), p[0], p[1], p[2], 70)
		wantBytes(t, "scrypt", g.bytes("kdf.scrypt", "password", "salt", p[0], p[1], p[2], 70), want)
	}
}

func TestAuthenticatedCiphersRejectTampering(t *testing.T) {
	g, key, data := newGuest(t), randomBytes(32), randomBytes(100)
	for _, tt := range []struct {
		mode       string
		nonce, tag int
	}{{"gcm", 12, 16}, {"gcm", 16, 4}, {modeChaCha, 12, 12}} {
		iv := randomBytes(tt.nonce)
		sealed := g.bytes("cipher.seal", tt.mode, key, iv, data, "header", tt.tag)
		wantBytes(t, "a part", g.bytes("cipher.xor", tt.mode, key, iv, data[67:], 67), sealed[67:100])
		wantBytes(t, "the plaintext", g.bytes("cipher.open", tt.mode, key, iv, sealed, "header", tt.tag), data)
		for i := range sealed {
			changed := slices.Clone(sealed)
			changed[i] ^= 1
			for _, forged := range [][]byte{changed, sealed[:i]} {
				if codeOf(g.try("cipher.open", tt.mode, key, iv, forged, "header", tt.tag)) == "" {
					t.Errorf("%+v accepted a message that was changed or cut at byte %d", tt, i)
				}
			}
		}
	}
}

func TestUnpadRejectsInvalidPadding(t *testing.T) {
	for tail, valid := range map[string]bool{"\x01": true, "\x03\x03\x03": true, "\x00": false, "\x11": false, "\x02\x03\x03": false} {
		if plain, err := unpad(append(make([]byte, 16), tail...)); (err == nil) != valid || (valid && len(plain) != 16) {
			t.Errorf("%q: got %d bytes, %v", tail, len(plain), err)
		}
	}
}

// TestKeyWrapMatchesRFC3394 uses the vector in RFC 3394, section 4.1.
func TestKeyWrapMatchesRFC3394(t *testing.T) {
	key, _ := hex.DecodeString("000102030405060708090A0B0C0D0E0F")
	data, _ := hex.DecodeString("00112233445566778899AABBCCDDEEFF")
	wrapped, _ := hex.DecodeString("1FA68B0A8112B447AEF34BD8FB5A7B829D3E862371D2CFE5")
	wantBytes(t, "wrap", newGuest(t).bytes("cipher.wrap", key, data), wrapped)
	wantBytes(t, "unwrap", newGuest(t).bytes("cipher.unwrap", key, wrapped), data)
}

func TestKeysRoundTripThroughExportFormats(t *testing.T) {
	g := newGuest(t)
	for _, kind := range []string{kindRSA, "P-256", "P-384", "P-521", kindEd25519, kindX25519} {
		key := g.must("key.generate", kind, 1024, 65537)
		encrypted := g.bytes("key.export", key, "pkcs8", true, "aes-256-cbc", "secret")
		fromWindows := append([]byte("\ufeff"), bytes.ReplaceAll(encrypted, []byte("\n"), []byte("\r\n"))...)
		for _, imported := range []any{g.must("key.import", "jwk", g.must("key.export", key, "jwk")), g.must("key.import", "pem", fromWindows, "secret")} {
			if !reflect.DeepEqual(imported, key) {
				t.Errorf("%s: the key changed in export and import", kind)
			}
		}
		if codeOf(g.try("key.import", "pem", encrypted, "wrong")) == "" {
			t.Errorf("%s: a wrong passphrase was accepted", kind)
		}
	}
}
