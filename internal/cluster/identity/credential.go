package identity

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	credentialPrefix   = "pgc1_"
	maxCredentialBytes = 128 << 10

	// MaxCredentialAddrs is the number of addresses that a Credential can hold.
	MaxCredentialAddrs = 16
)

// Credential is a reusable login in one string, for CI systems. It contains no certificate of its own and therefore
// does not expire. It works until its key is revoked.
//
// The string is "pgc1_" followed by unpadded base64url of: the key's 32-byte seed; the number of addresses, 1 byte; each
// address with a 1-byte length; the genesis record; and a big-endian CRC-32 of all preceding bytes.
type Credential struct {
	Key     ed25519.PrivateKey
	Addrs   []string // host:port addresses of nodes, in order of preference
	Genesis []byte   // the cluster's genesis record, which authenticates the nodes
}

// CheckCredentialAddrs returns an error unless a Credential can hold the addresses.
func CheckCredentialAddrs(addrs []string) error {
	if len(addrs) == 0 || len(addrs) > MaxCredentialAddrs {
		return fmt.Errorf("got %d addresses: want 1 to %d", len(addrs), MaxCredentialAddrs)
	}
	for _, a := range addrs {
		err := checkAddr(a)
		if err == nil && len(a) > 255 {
			err = errors.New("want at most 255 bytes")
		}
		if err != nil {
			return fmt.Errorf("invalid address %.80q: %w", a, err)
		}
	}
	return nil
}

// SecretString encodes the credential, including its private key.
func (c Credential) SecretString() (string, error) {
	if err := CheckCredentialAddrs(c.Addrs); err != nil {
		return "", fmt.Errorf("encode credential: %w", err)
	}
	b := append(c.Key.Seed(), byte(len(c.Addrs)))
	for _, a := range c.Addrs {
		b = appendLengthPrefixed(b, a)
	}
	b = append(b, c.Genesis...)
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	return credentialPrefix + base64.RawURLEncoding.EncodeToString(b), nil
}

// Format keeps the private key out of logs and error messages.
func (c Credential) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "credential for %v", c.Addrs) }

var errCorruptCredential = errors.New("the credential is truncated or changed: copy the whole value again")

// ParseCredential parses the result of SecretString. It ignores whitespace and surrounding quotes, which often come
// along when a value is pasted into a CI system. Its errors never quote the input.
func ParseCredential(s string) (c Credential, err error) {
	if len(s) > maxCredentialBytes {
		return c, errCorruptCredential
	}
	s = strings.Trim(strings.Join(strings.Fields(string(strict.NormalizeEncoding([]byte(s)))), ""), `"'`)
	encoded, ok := strings.CutPrefix(s, credentialPrefix)
	switch {
	case ok:
	case strings.HasPrefix(s, "pgt"):
		return c, errors.New("this is a single-use token, not a credential: create a credential with `perigee key create --ci`")
	case strings.HasPrefix(s, "pgc") && strings.Contains(s, "_"):
		return c, errors.New("the credential was created by a newer release: upgrade perigee on this machine")
	default:
		return c, errors.New("not a credential: credentials start with \"pgc\" and are printed by `perigee key create --ci`")
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(encoded)
	end := len(b) - crc32.Size
	if err != nil || end <= ed25519.SeedSize || crc32.ChecksumIEEE(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return c, errCorruptCredential
	}
	c.Key, c.Genesis = ed25519.NewKeyFromSeed(b[:ed25519.SeedSize]), b[ed25519.SeedSize+1:end]
	for range b[ed25519.SeedSize] {
		var addr string
		if addr, c.Genesis, ok = cutLengthPrefixed(c.Genesis); !ok {
			return Credential{}, errCorruptCredential
		}
		c.Addrs = append(c.Addrs, addr)
	}
	if CheckCredentialAddrs(c.Addrs) != nil {
		return Credential{}, errCorruptCredential
	}
	return c, nil
}
