package hostcall

import (
	"crypto"
	"crypto/rsa"
	"encoding/base64"
	"errors"
	"math/big"
	"slices"
	"strings"
)

// jwk holds the key material of a JSON Web Key (RFC 7518 and RFC 8037).
type jwk struct {
	Kty string   `json:"kty"`
	N   jwkBytes `json:"n,omitempty"`
	E   jwkBytes `json:"e,omitempty"`
	X   jwkBytes `json:"x,omitempty"`
	Y   jwkBytes `json:"y,omitempty"`
	Crv string   `json:"crv,omitempty"`
	D   jwkBytes `json:"d,omitempty"`
	P   jwkBytes `json:"p,omitempty"`
	Q   jwkBytes `json:"q,omitempty"`
	DP  jwkBytes `json:"dp,omitempty"`
	DQ  jwkBytes `json:"dq,omitempty"`
	QI  jwkBytes `json:"qi,omitempty"`
}

// jwkBytes is a byte string in base64url.
type jwkBytes []byte

func (b jwkBytes) MarshalText() ([]byte, error) {
	return base64.RawURLEncoding.AppendEncode(nil, b), nil
}

// toBase64URL accepts standard base64 too, because some identity providers publish their keys that way.
var toBase64URL = strings.NewReplacer("+", "-", "/", "_", "=", "")

func (b *jwkBytes) UnmarshalText(text []byte) (err error) {
	*b, err = base64.RawURLEncoding.DecodeString(toBase64URL.Replace(string(text)))
	return err
}

func (b jwkBytes) bigInt() *big.Int { return new(big.Int).SetBytes(b) }

func (c *Call) parseJWK(k jwk) (any, error) {
	point := []byte(k.X)
	switch curve := curvesByName[k.Crv]; {
	case k.Kty == "RSA":
		return c.parseRSAJWK(k)
	case k.Kty == "EC" && curve != nil:
		point = slices.Concat([]byte{4}, padToCurveFieldSize(curve, k.X), padToCurveFieldSize(curve, k.Y))
	case k.Kty != "OKP" || curve != nil:
		return nil, errUnsupportedKeyType
	}
	public, err := parseRawPublic(k.Crv, point)
	if err != nil || k.D == nil {
		return public, err
	}
	c.Charge(keyInfo{Kind: k.Crv}.fuelPerOperation())
	private, err := parseRawPrivate(k.Crv, k.D)
	if err == nil && !public.(interface{ Equal(crypto.PublicKey) bool }).Equal(publicKeyOf(private)) {
		err = errors.New("the private key does not match the public key")
	}
	return private, err
}

func (c *Call) parseRSAJWK(k jwk) (any, error) {
	e := k.E.bigInt()
	if len(k.N) == 0 || e.BitLen() < 2 || e.BitLen() > 31 {
		return nil, errors.New(`the RSA parameter "n" or "e" is missing or out of range`)
	}
	public := rsa.PublicKey{N: k.N.bigInt(), E: int(e.Int64())}
	if k.D == nil {
		return &public, nil
	}
	d, p, q := k.D.bigInt(), k.P.bigInt(), k.Q.bigInt()
	if p.Sign() == 0 || q.Sign() == 0 {
		return nil, errors.New(`the RSA parameter "p" or "q" is missing`)
	}
	if isOversizedRSAKey(public.N, d, p, q) {
		return nil, errRSASize
	}
	c.Charge(keyInfo{Kind: kindRSA, Private: true, Bits: public.N.BitLen()}.fuelPerOperation())
	key := &rsa.PrivateKey{PublicKey: public, D: d, Primes: []*big.Int{p, q}}
	key.Precompute()
	return key, key.Validate()
}

func formatJWK(key any) (k jwk, err error) {
	if public, ok := publicKeyOf(key).(*rsa.PublicKey); ok {
		k = jwk{Kty: "RSA", N: public.N.Bytes(), E: big.NewInt(int64(public.E)).Bytes()}
		if key, ok := key.(*rsa.PrivateKey); ok {
			k.D, k.P, k.Q = key.D.Bytes(), key.Primes[0].Bytes(), key.Primes[1].Bytes()
			k.DP, k.DQ, k.QI = key.Precomputed.Dp.Bytes(), key.Precomputed.Dq.Bytes(), key.Precomputed.Qinv.Bytes()
		}
		return k, nil
	}
	info, err := classifyKey(key)
	if err != nil {
		return k, err
	}
	k.Kty, k.Crv = "OKP", info.Kind
	if k.X, err = rawKey(publicKeyOf(key)); err != nil {
		return k, err
	}
	if curve := curvesByName[info.Kind]; curve != nil {
		k.Kty, k.X, k.Y = "EC", k.X[1:1+curveFieldBytes(curve)], k.X[1+curveFieldBytes(curve):]
	}
	if info.Private {
		k.D, err = rawKey(key)
	}
	return k, err
}
