package hostcall

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"testing"
)

// guest calls a session through frames, as an engine does.
type guest struct {
	*Session
	t      testing.TB
	fuel   int   // remaining
	memory int64 // remaining
}

var errOutOfFuel = errors.New("out of fuel")

func newGuest(t testing.TB) *guest {
	g := &guest{t: t, fuel: math.MaxInt, memory: 64 << 20}
	g.Session = NewSession(Host{
		Context: t.Context(), MemoryLimit: g.memory,
		Charge: func(fuel int) {
			if fuel < 0 {
				t.Errorf("an operation charged %d fuel", fuel)
			}
			if g.fuel -= fuel; g.fuel < 0 {
				panic(errOutOfFuel)
			}
		},
		ReserveMemory: func(bytes int64) bool {
			fits := bytes <= g.memory
			if fits {
				g.memory -= bytes
			}
			return fits
		},
		Random: func() {},
		Await:  func(wait func()) { wait() },
	}, StandardOps)
	t.Cleanup(func() {
		if g.Close(); g.reservedBytes != 0 {
			t.Errorf("%d bytes are still reserved after Close", g.reservedBytes)
		}
	})
	return g
}

type object = map[string]any

func frameOf(t testing.TB, values ...any) (frame []byte) {
	for _, v := range values {
		var err error
		if frame, err = appendValue(frame, v); err != nil {
			t.Fatal(err)
		}
	}
	return frame
}

// send returns the decoded reply to a frame. Errors, including errOutOfFuel, are returned as values.
func (g *guest) send(frame []byte) (result any) {
	defer func() {
		if p := recover(); p == errOutOfFuel {
			result = p
		} else if p != nil {
			panic(p)
		}
	}()
	reply := g.Call(frame)
	header, payload := binary.LittleEndian.Uint32(reply), reply[valueHeaderBytes:]
	if int(header>>tagBits) != len(payload) {
		g.t.Fatalf("the reply announces %d bytes and has %d", header>>tagBits, len(payload))
	}
	switch valueTag(header % (1 << tagBits)) {
	case tagNull:
		return nil
	case tagBool:
		return payload[0] != 0
	case tagNumber:
		return int(math.Float64frombits(binary.LittleEndian.Uint64(payload)))
	case tagString, tagBytes:
		return payload
	case tagError:
		result = &Error{}
	}
	if err := json.Unmarshal(payload, &result); err != nil {
		g.t.Fatal(err)
	}
	return result
}

func (g *guest) try(values ...any) any { return g.send(frameOf(g.t, values...)) }

func (g *guest) must(values ...any) any {
	g.t.Helper()
	result := g.try(values...)
	if err, failed := result.(error); failed {
		g.t.Fatalf("%s: %v", values[0], err)
	}
	return result
}

func (g *guest) bytes(values ...any) []byte {
	g.t.Helper()
	return g.must(values...).([]byte)
}

// codeOf returns the error code of a result, or "" if it is not an error.
func codeOf(result any) string {
	if e, ok := result.(*Error); ok {
		return e.Code
	}
	return ""
}

// validCalls returns successful calls of the operations that need no handle.
func validCalls(g *guest) [][]any {
	key, iv, digest := make([]byte, 32), make([]byte, 16), make([]byte, 32)
	rsa, ec, ed := g.must("key.generate", "RSA", 1024, 65537), g.must("key.generate", "P-256"), g.must("key.generate", "Ed25519")
	calls := [][]any{
		{"close", 0}, {"hash.names"}, {"bytes.equal", key, key},
		{"bytes.index", key, iv, true}, {"bytes.compare", key, iv}, {"bytes.toText", "é", 0xff}, {"bytes.fromText", "é😀", true},
		{"hash.digest", "sha3-256", "data", key, g.must("hash.update", "sha3-256", "data", key)},
		{"hash.update", "sha512", "data", nil, g.must("hash.update", "sha512", "data")},
		{"kdf.pbkdf2", "sha1", "password", "salt", 2, 30}, {"kdf.hkdf", "sha256", key, "salt", "info", 40},
		{"kdf.scrypt", "password", "salt", 4, 2, 2, 16},
		{"kdf.bcrypt", "password", iv, 4}, {"kdf.argon2", "argon2i", "password", iv, 1, 8, 1, 16},
		{"cipher.blocks", "cbc", key, iv, digest, false, false}, {"cipher.blocks", "ecb", key, "", "data", true, true},
		{"cipher.xor", "ctr", key, iv, "data", 3, 8}, {"cipher.xor", modeChaCha, key, iv[:12], "data", 3},
		{"cipher.seal", modeChaCha, key, iv[:12], "data", "more", 16},
		{"cipher.open", "gcm", key, iv, g.must("cipher.seal", "gcm", key, iv, "data", "more", 8), "more", 8},
		{"cipher.wrap", key, iv}, {"cipher.unwrap", key, g.must("cipher.wrap", key, iv)},
		{"key.generate", "X25519"}, {"key.public", ec}, {"key.agree", ec, ec},
		{"key.import", "raw-private", key, "X25519"}, {"key.import", "raw", g.must("key.export", g.must("key.public", ec), "raw"), "P-256"},
		{"key.import", "pkcs8", g.must("key.export", ed, "pkcs8", false, "aes-128-cbc", "secret"), "secret"},
		{"key.import", "pkcs1", g.must("key.export", rsa, "pkcs1")},
		{"key.sign", rsa, digest, object{"hash": "sha256", "pss": true, "saltLength": 8}},
		{"key.recover", rsa, g.must("key.sign", rsa, "data", object{})},
		{"key.encrypt", rsa, "data"}, {"key.decrypt", rsa, g.must("key.encrypt", rsa, "data", "sha1", ""), "sha1", ""},
		{"codec.compress", "deflate", object{"level": 1, "windowBits": 9}, "words"}, {"codec.decompress", "gzip", object{}}, {"codec.crc32", "data", 0},
		{"codec.lacksCoding", "br", "data", true},
	}
	for _, k := range []any{rsa, ec, ed} {
		o := object{"p1363": true}
		calls = append(calls, []any{"key.export", k, "pkcs8", true}, []any{"key.import", "jwk", g.must("key.export", k, "jwk")},
			[]any{"key.import", "pem", g.must("key.export", k, "pkcs8", true)},
			[]any{"key.sign", k, digest, o}, []any{"key.verify", k, digest, o, g.must("key.sign", k, digest, o)})
	}
	return calls
}

// FuzzCall checks that no frame makes the decoder or an operation panic, leak a reservation or return an invalid reply.
func FuzzCall(f *testing.F) {
	for _, call := range validCalls(newGuest(f)) {
		f.Add(frameOf(f, call...))
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		g := newGuest(t)
		g.fuel = 5_000_000
		g.send(frame)
	})
}

// Each valid call is repeated with one argument replaced. Truncated frames must be rejected.
func TestInvalidArgumentsNeverPanic(t *testing.T) {
	replacements := []any{
		nil, true, -1, 0, 1, 0.5, 1 << 31, 1 << 53, math.NaN(), "", "gcm", make([]byte, 15), make([]byte, 3000), []int{},
		object{"level": 99, "pss": true, "hash": "md5", "saltLength": 1000}, object{"kty": "RSA", "n": "AA", "e": "AQAB", "d": "", "p": "AQ", "q": "AQ"},
	}
	for _, call := range validCalls(newGuest(t)) {
		g := newGuest(t)
		g.must(call...)
		frame := frameOf(t, call...)
		if got := g.send(frame[:len(frame)-1]); codeOf(got) != CodeType {
			t.Errorf("%s: a truncated frame returned %v", call[0], got)
		}
		for i := range call {
			for _, v := range replacements {
				g.fuel = 5_000_000
				g.try(slices.Replace(slices.Clone(call), i, i+1, v)...)
			}
		}
	}
}

func TestOversizedCryptoParametersAreRejectedBeforeComputing(t *testing.T) {
	huge := slices.Repeat([]byte{0xff}, 5000)
	for _, tt := range []struct {
		code string
		call []any
	}{
		{"ERR_CRYPTO_INVALID_SCRYPT_PARAMS", []any{"kdf.scrypt", "", "", 1 << 40, 1 << 30, 1 << 30, 32}},
		{CodeMemory, []any{"kdf.scrypt", "", "", 1 << 20, 8, 1, 32}},
		{CodeRange, []any{"kdf.pbkdf2", "sha256", "", "", 1 << 31, 32}},
		{CodeRange, []any{"kdf.pbkdf2", "sha256", "", "", 100_000, 1 << 20}},
		{CodeRange, []any{"key.generate", "RSA", 16384, 65537}},
		{CodeUnsupported, []any{"key.import", "jwk", jwk{Kty: "RSA", N: huge[:256], E: huge[:1], D: huge[:256], P: huge, Q: huge}}},
		{CodeUnsupported, []any{"unknown"}},
		{"EBADF", []any{"codec.read", newGuest(t).must("codec.decompress", "gzip", object{})}},
	} {
		g := newGuest(t)
		g.fuel = 500_000
		if got := g.try(tt.call...); codeOf(got) != tt.code {
			t.Errorf("%s returned %v, want the error %s", tt.call[0], got, tt.code)
		}
	}
}

// TestLongOperationsStopWhenFuelRunsOut checks that long operations charge in small steps, at which a deadline can end
// them.
func TestLongOperationsStopWhenFuelRunsOut(t *testing.T) {
	for _, call := range [][]any{
		{"kdf.pbkdf2", "sha512", "", "", maxPBKDF2Rounds, 64},
		{"kdf.scrypt", "", "", 1 << 12, 8, 512, 32},
		{"hash.digest", "sha256", make([]byte, 16<<20)},
	} {
		g := newGuest(t)
		g.fuel = 10_000_000
		if got := g.try(call...); got != errOutOfFuel || g.fuel < -250_000 {
			t.Errorf("%s returned %v with %d fuel left", call[0], got, g.fuel)
		}
	}
	g := newGuest(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	g.host.Context = ctx
	if got := g.try("key.generate", "RSA", 1024, 65537); codeOf(got) != CodeFailed {
		t.Errorf("key.generate returned %v after the request had ended", got)
	}
}
