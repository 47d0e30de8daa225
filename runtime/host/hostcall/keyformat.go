package hostcall

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"math/big"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	maxEncodedKeyBytes = 64 << 10
	parseFuelPerByte   = 100 // per byte of an encoded key or certificate
)

// pemFormats maps PEM labels to the formats of their contents.
var pemFormats = map[string]string{
	"PRIVATE KEY": "pkcs8", "ENCRYPTED PRIVATE KEY": "pkcs8", "RSA PRIVATE KEY": "pkcs1", "EC PRIVATE KEY": "sec1",
	"PUBLIC KEY": "spki", "RSA PUBLIC KEY": "pkcs1", "CERTIFICATE": "certificate",
}

// keyImport implements key.import(format, data, extra). The formats are:
//
//	"pem", "pkcs8", "spki", "pkcs1", "sec1"  extra is the passphrase, or null
//	"raw", "raw-private"                     extra is the kind of key
//	"jwk"                                    data is an object
func keyImport(c *Call) (any, error) {
	key, err := c.importKey(c.String(0))
	if _, coded := errors.AsType[*Error](err); err != nil && !coded {
		err = Errorf(invalidKeyErrorCode, "invalid key in %s format: %.200v", c.String(0), err)
	}
	return c.keyResult(key, err)
}

func (c *Call) importKey(format string) (any, error) {
	if format == "jwk" {
		var k jwk
		c.JSON(1, &k)
		return c.parseJWK(k)
	}
	data := c.Bytes(1)
	switch format {
	case "raw":
		return parseRawPublic(c.String(2), data)
	case "raw-private":
		return parseRawPrivate(c.String(2), data)
	}
	var passphrase []byte
	if c.Has(2) {
		passphrase = c.kdfInputArg(2)
	}
	return c.parseKey(format, data, passphrase)
}

// parseKey parses PEM or DER, which may be encrypted. A nil passphrase means that none was given.
func (c *Call) parseKey(format string, data, passphrase []byte) (key any, err error) {
	if len(data) > maxEncodedKeyBytes {
		return nil, Errorf(CodeRange, "the encoded key has %d bytes; the limit is %d", len(data), maxEncodedKeyBytes)
	}
	if format == "pem" {
		if format, data, err = findPEMKey(data); err != nil {
			return nil, err
		}
	}
	if format == "pkcs8" {
		if data, err = c.decryptPKCS8(data, passphrase); err != nil {
			return nil, err
		}
	}
	return c.parseDER(format, data)
}

// trimPEM removes a byte order mark and leading white space, which package pem does not accept.
func trimPEM(text []byte) []byte { return bytes.TrimLeft(strict.NormalizeEncoding(text), " \t\r\n") }

// findPEMKey returns the first private key in a PEM text, or else the first public key or certificate.
func findPEMKey(text []byte) (format string, der []byte, err error) {
	for block, rest := pem.Decode(trimPEM(text)); block != nil; block, rest = pem.Decode(rest) {
		switch found := pemFormats[block.Type]; {
		case block.Headers["DEK-Info"] != "":
			return "", nil, errUnsupportedKeyEncryption
		case found != "" && strings.Contains(block.Type, "PRIVATE"):
			return found, block.Bytes, nil
		case format == "":
			format, der = found, block.Bytes
		}
	}
	if format == "" {
		return "", nil, errors.New("no key found between -----BEGIN and -----END lines")
	}
	return format, der, nil
}

func (c *Call) parseDER(format string, der []byte) (any, error) {
	c.Charge(parseFuelPerByte * len(der))
	switch format {
	case "spki":
		return x509.ParsePKIXPublicKey(der)
	case "sec1":
		return x509.ParseECPrivateKey(der)
	case "certificate":
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		return cert.PublicKey, nil
	case "pkcs1":
		if key, err := x509.ParsePKCS1PublicKey(der); err == nil {
			return key, nil
		}
		if isOversizedPKCS1Key(der) {
			return nil, errRSASize
		}
		return x509.ParsePKCS1PrivateKey(der)
	case "pkcs8":
		var outer struct {
			Version   int
			Algorithm pkix.AlgorithmIdentifier
			Key       []byte
		}
		if _, err := asn1.Unmarshal(der, &outer); err == nil && isOversizedPKCS1Key(outer.Key) {
			return nil, errRSASize
		}
		return x509.ParsePKCS8PrivateKey(der)
	}
	return nil, Errorf(CodeUnsupported, "the key format %.40q is not supported", format)
}

// isOversizedPKCS1Key checks an RSA private key before package x509 validates it, which takes cubic time.
func isOversizedPKCS1Key(der []byte) bool {
	var k struct {
		Version       int
		N, E, D, P, Q *big.Int
	}
	_, err := asn1.Unmarshal(der, &k)
	return err == nil && (k.Version != 0 || len(der) > maxRSABits*5/8 || isOversizedRSAKey(k.N, k.D, k.P, k.Q))
}

func isOversizedRSAKey(n, d, p, q *big.Int) bool {
	return max(n.BitLen(), d.BitLen()) > maxRSABits || max(p.BitLen(), q.BitLen()) > n.BitLen()/2+128
}

func parseRawPublic(kind string, data []byte) (any, error) {
	switch curve := curvesByName[kind]; {
	case kind == kindX25519:
		return ecdh.X25519().NewPublicKey(data)
	case kind == kindEd25519:
		if len(data) != ed25519.PublicKeySize {
			return nil, errors.New("an Ed25519 key must have 32 bytes")
		}
		return ed25519.PublicKey(data), nil
	case curve != nil:
		if x, y := elliptic.UnmarshalCompressed(curve, data); x != nil {
			data = append([]byte{4}, concatFieldElements(curve, x, y)...)
		}
		return ecdsa.ParseUncompressedPublicKey(curve, data)
	}
	return nil, errUnsupportedKeyType
}

func parseRawPrivate(kind string, data []byte) (any, error) {
	switch curve := curvesByName[kind]; {
	case kind == kindX25519:
		return ecdh.X25519().NewPrivateKey(data)
	case kind == kindEd25519:
		if len(data) != ed25519.SeedSize {
			return nil, errors.New("an Ed25519 key must have 32 bytes")
		}
		return ed25519.NewKeyFromSeed(data), nil
	case curve != nil:
		return ecdsa.ParseRawPrivateKey(curve, padToCurveFieldSize(curve, data))
	}
	return nil, errUnsupportedKeyType
}

func curveFieldBytes(curve elliptic.Curve) int { return (curve.Params().BitSize + 7) / 8 }

// padToCurveFieldSize restores the leading zeros that some encoders omit.
func padToCurveFieldSize(curve elliptic.Curve, b []byte) []byte {
	if len(b) >= curveFieldBytes(curve) {
		return b
	}
	return append(make([]byte, curveFieldBytes(curve)-len(b)), b...)
}

func concatFieldElements(curve elliptic.Curve, a, b *big.Int) []byte {
	return append(padToCurveFieldSize(curve, a.Bytes()), padToCurveFieldSize(curve, b.Bytes())...)
}

// rawKey returns the point of a public key, or the scalar or seed of a private key.
func rawKey(key any) ([]byte, error) {
	switch key := key.(type) {
	case ed25519.PublicKey:
		return key, nil
	case ed25519.PrivateKey:
		return key.Seed(), nil
	case interface{ Bytes() []byte }: // package ecdh
		return key.Bytes(), nil
	case interface{ Bytes() ([]byte, error) }: // package ecdsa
		return key.Bytes()
	}
	return nil, errIncompatibleKey
}

// keyExport implements key.export(key, format, as PEM, cipher or null, passphrase). The formats are "raw", "jwk" and the
// DER formats of key.import.
func keyExport(c *Call) (any, error) {
	key, format := c.keyArg(0), c.String(1)
	if c.Has(3) && format != "pkcs8" {
		return nil, errUnsupportedKeyEncryption
	}
	switch format {
	case "raw":
		return rawKey(key)
	case "jwk":
		return formatJWK(key)
	}
	label, der, err := marshalDER(format, key)
	if err == nil && c.Has(3) {
		label = "ENCRYPTED " + label
		der, err = c.encryptPKCS8(der, c.String(3), c.kdfInputArg(4))
	}
	if err != nil || !c.Bool(2) {
		return der, err
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der})), nil
}

func marshalDER(format string, key any) (label string, der []byte, err error) {
	_, private := key.(privateKey)
	rsaPrivate, _ := key.(*rsa.PrivateKey)
	rsaPublic, _ := key.(*rsa.PublicKey)
	ecPrivate, _ := key.(*ecdsa.PrivateKey)
	switch {
	case format == "pkcs8" && private:
		der, err = x509.MarshalPKCS8PrivateKey(key)
		return "PRIVATE KEY", der, err
	case format == "spki" && !private:
		der, err = x509.MarshalPKIXPublicKey(key)
		return "PUBLIC KEY", der, err
	case format == "sec1" && ecPrivate != nil:
		der, err = x509.MarshalECPrivateKey(ecPrivate)
		return "EC PRIVATE KEY", der, err
	case format == "pkcs1" && rsaPrivate != nil:
		return "RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaPrivate), nil
	case format == "pkcs1" && rsaPublic != nil:
		return "RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(rsaPublic), nil
	}
	return "", nil, errIncompatibleKey
}
