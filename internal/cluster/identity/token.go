package identity

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	tokenPrefix  = "pgt1_"
	tokenVersion = 1

	maxTokenBytes   = 8 << 10
	maxTokenAddrs   = 16
	tokenHeaderSize = 2 + 32 + 32
)

// tokenKinds lists the token kinds in the order of their wire codes, starting at 1.
var tokenKinds = []record.TokenKind{record.TokenNode, record.TokenDeploy, record.TokenOperator}

// Token is a single-use credential that lets a node join or a user register a key. Printing, logging or marshaling it
// omits the secret. Use SecretString to get the full token string.
type Token struct {
	Kind    record.TokenKind
	Genesis perigee.Digest // digest of the genesis record, which authenticates the cluster
	Seed    [32]byte       // the secret: an Ed25519 seed, see Key
	Signer  perigee.NodeID // the signer node through which the token must be redeemed
	Addrs   []string       // one or more host:port addresses of the cluster, in order of preference
}

// NewToken creates a token with a random secret. The CLI calls it on the operator's machine, so cluster nodes never see
// the secret and cannot use it to admit other nodes.
func NewToken(kind record.TokenKind, genesis perigee.Digest, signer perigee.NodeID, addrs []string) (Token, error) {
	t := Token{Kind: kind, Genesis: genesis, Signer: signer, Addrs: slices.Clone(addrs)}
	rand.Read(t.Seed[:]) // crypto/rand.Read never returns an error
	if err := t.check(); err != nil {
		return Token{}, fmt.Errorf("make token: %w", err)
	}
	return t, nil
}

// check validates the token's fields. SecretString can encode any token that passes.
func (t Token) check() error {
	if !slices.Contains(tokenKinds, t.Kind) {
		return fmt.Errorf("invalid token kind %.40q: want one of %q", t.Kind, tokenKinds)
	}
	if t.Genesis.IsZero() {
		return errors.New("the token lacks the digest of the cluster's genesis record")
	}
	if err := perigee.CheckLabel(string(t.Signer)); err != nil {
		return fmt.Errorf("signer: %w", err)
	}
	if len(t.Addrs) == 0 || len(t.Addrs) > maxTokenAddrs {
		return fmt.Errorf("the token has %d addresses: want 1 to %d", len(t.Addrs), maxTokenAddrs)
	}
	for _, a := range t.Addrs {
		if err := checkAddr(a); err != nil {
			return fmt.Errorf("address %.80q: %w", a, err)
		}
	}
	return nil
}

// checkAddr checks that s is a host:port address that another machine can dial.
func checkAddr(s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return errors.New("want host:port")
	}
	if p, err := strconv.ParseUint(port, 10, 16); err != nil || p == 0 || strconv.FormatUint(p, 10) != port {
		return errors.New("want a port from 1 to 65535")
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return perigee.CheckHost(host)
	}
	if ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != "" {
		return errors.New("other machines cannot dial this address: use one at which they can reach this node")
	}
	return nil
}

// SecretString returns the token string, including the secret. It should be shown only once, to the user who created
// it. SecretString panics if the token is invalid.
func (t Token) SecretString() string {
	if err := t.check(); err != nil {
		panic("identity: cannot encode an invalid token: " + err.Error())
	}
	b := []byte{tokenVersion, byte(slices.Index(tokenKinds, t.Kind) + 1)}
	b = append(append(b, t.Genesis[:]...), t.Seed[:]...)
	b = appendLengthPrefixed(b, string(t.Signer))
	b = append(b, byte(len(t.Addrs)))
	for _, a := range t.Addrs {
		b = appendLengthPrefixed(b, a)
	}
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(b)
}

func appendLengthPrefixed(b []byte, s string) []byte { return append(append(b, byte(len(s))), s...) }

// Key returns the key that the token's bearer signs with.
func (t Token) Key() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(t.Seed[:]) }

// ID returns the key ID that identifies the token in the cluster.
func (t Token) ID() perigee.KeyID { return record.KeyIDOf(t.Key().Public().(ed25519.PublicKey)) }

// String describes the token without revealing the secret.
func (t Token) String() string {
	return fmt.Sprintf("%s token %s, redeemed at %s", t.Kind, t.ID(), t.Signer)
}

// Format writes String for every verb, so that no verb shows the secret.
func (t Token) Format(f fmt.State, _ rune) { fmt.Fprint(f, t.String()) }

// LogValue returns String.
func (t Token) LogValue() slog.Value { return slog.StringValue(t.String()) }

// MarshalText returns String, so that JSON does not show the secret either.
func (t Token) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

var (
	errNotAToken    = errors.New("read token: not a token: tokens start with \"pgt\" and are printed by perigee token create")
	errCorruptToken = errors.New("read token: the token is truncated or changed: copy the whole line again")
	errNewerToken   = errors.New("read token: the token was created by a newer release: upgrade perigee on this machine")
)

// ParseToken parses a token string. It ignores whitespace, because email clients and terminals wrap long lines. Its
// errors distinguish unrelated text, a damaged token and a token from a newer release. They never quote the input,
// which may be secret.
func ParseToken(s string) (Token, error) {
	s = strings.Join(strings.Fields(string(strict.NormalizeEncoding([]byte(s)))), "")
	if !strings.HasPrefix(s, tokenPrefix) {
		return Token{}, tokenPrefixError(s)
	}
	if len(s) > maxTokenBytes {
		return Token{}, errCorruptToken
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(s[len(tokenPrefix):])
	if err != nil || len(b) < tokenHeaderSize+4 {
		return Token{}, errCorruptToken
	}
	b, sum := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	if crc32.ChecksumIEEE(b) != sum {
		return Token{}, errCorruptToken
	}
	if b[0] != tokenVersion || int(b[1]) > len(tokenKinds) {
		return Token{}, errNewerToken
	}
	if b[1] == 0 {
		return Token{}, errCorruptToken
	}
	t := Token{Kind: tokenKinds[b[1]-1], Genesis: perigee.Digest(b[2:34]), Seed: [32]byte(b[34:tokenHeaderSize])}
	if !t.parseSignerAndAddrs(b[tokenHeaderSize:]) || t.check() != nil {
		return Token{}, errCorruptToken
	}
	return t, nil
}

// parseSignerAndAddrs parses the signer and addresses, and reports whether they consumed exactly b.
func (t *Token) parseSignerAndAddrs(b []byte) bool {
	signer, b, ok := cutLengthPrefixed(b)
	if !ok || len(b) == 0 {
		return false
	}
	t.Signer = perigee.NodeID(signer)
	count, b := int(b[0]), b[1:]
	for range count {
		var addr string
		if addr, b, ok = cutLengthPrefixed(b); !ok {
			return false
		}
		t.Addrs = append(t.Addrs, addr)
	}
	return len(b) == 0
}

func cutLengthPrefixed(b []byte) (s string, rest []byte, ok bool) {
	if len(b) == 0 || len(b) < 1+int(b[0]) {
		return "", nil, false
	}
	n := 1 + int(b[0])
	return string(b[1:n]), b[n:], true
}

// tokenPrefixError returns the error for input without the expected prefix, distinguishing a newer token version from
// other text.
func tokenPrefixError(s string) error {
	rest, ok := strings.CutPrefix(s, "pgt")
	number, _, found := strings.Cut(rest, "_")
	n, err := strconv.ParseUint(number, 10, 16)
	hasVersion := ok && found && err == nil
	if hasVersion && n > tokenVersion {
		return errNewerToken
	}
	if ok && strings.HasPrefix(tokenPrefix, s) {
		return errCorruptToken
	}
	return errNotAToken
}
