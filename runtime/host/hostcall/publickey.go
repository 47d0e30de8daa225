package hostcall

import (
	"bytes"
	"crypto"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"math/big"
)

// signOptions selects a signature scheme.
type signOptions struct {
	Hash       string `json:"hash"`       // the hash that produced the input; empty if the input is the message
	PSS        bool   `json:"pss"`        // RSA: use PSS instead of PKCS #1 v1.5
	SaltLength *int   `json:"saltLength"` // PSS salt bytes, or -1 for the hash's size; nil means the maximum when signing and any length when verifying
	P1363      bool   `json:"p1363"`      // ECDSA: concatenate r and s instead of encoding them in DER
}

// signOptionsArg decodes the options of key.sign and key.verify.
func (c *Call) signOptionsArg() (o signOptions, hash crypto.Hash, pss *rsa.PSSOptions) {
	c.JSON(2, &o)
	c.Charge(4 * hashFuelPerByte * len(c.Bytes(1))) // Ed25519 hashes the message twice with SHA-512.
	if o.Hash != "" || o.PSS {
		hash = c.hashByName(o.Hash)
	}
	if o.PSS && o.SaltLength != nil {
		pss = &rsa.PSSOptions{SaltLength: *o.SaltLength}
		if pss.SaltLength == 0 { // Package rsa would interpret 0 as "any length".
			c.abortWithError(CodeUnsupported, "RSA-PSS with a salt length of 0 is not supported")
		}
		if pss.SaltLength < rsa.PSSSaltLengthEqualsHash || pss.SaltLength > maxRSABits/8 {
			c.abortWithError(CodeRange, "invalid RSA-PSS salt length %d", pss.SaltLength)
		}
	}
	return o, hash, pss
}

// keySign implements key.sign(private key, input, signOptions). The input is a digest, except for Ed25519.
func keySign(c *Call) (any, error) {
	o, hash, pss := c.signOptionsArg()
	input := c.Bytes(1)
	switch key := c.keyArg(0).(type) {
	case *rsa.PrivateKey:
		if o.PSS {
			return rsa.SignPSS(rand.Reader, key, hash, input, pss)
		}
		return rsa.SignPKCS1v15(nil, key, hash, input)
	case *ecdsa.PrivateKey:
		if !o.P1363 {
			return ecdsa.SignASN1(rand.Reader, key, input)
		}
		r, s, err := ecdsa.Sign(rand.Reader, key, input)
		if err != nil {
			return nil, err
		}
		return concatFieldElements(key.Curve, r, s), nil
	case ed25519.PrivateKey:
		if hash == 0 {
			return ed25519.Sign(key, input), nil
		}
	}
	return nil, errIncompatibleKey
}

// keyVerify implements key.verify(key, input, signOptions, signature).
func keyVerify(c *Call) (any, error) {
	o, hash, pss := c.signOptionsArg()
	input, signature := c.Bytes(1), c.Bytes(3)
	switch key := publicKeyOf(c.keyArg(0)).(type) {
	case *rsa.PublicKey:
		if o.PSS {
			return rsa.VerifyPSS(key, hash, input, signature, pss) == nil, nil
		}
		return rsa.VerifyPKCS1v15(key, hash, input, signature) == nil, nil
	case *ecdsa.PublicKey:
		if !o.P1363 {
			return ecdsa.VerifyASN1(key, input, signature), nil
		}
		n := curveFieldBytes(key.Curve)
		return len(signature) == 2*n && ecdsa.Verify(key, input, new(big.Int).SetBytes(signature[:n]), new(big.Int).SetBytes(signature[n:])), nil
	case ed25519.PublicKey:
		if hash == 0 {
			return ed25519.Verify(key, input, signature), nil
		}
	}
	return nil, errIncompatibleKey
}

// keyRecoverSignedInput implements key.recover(RSA key, signature). It returns the input of a PKCS #1 v1.5 signature.
func keyRecoverSignedInput(c *Call) (any, error) {
	key, ok := publicKeyOf(c.keyArg(0)).(*rsa.PublicKey)
	if !ok {
		return nil, errIncompatibleKey
	}
	signature := c.Bytes(1)
	if len(signature) != key.Size() {
		return nil, rsa.ErrVerification
	}
	padded := new(big.Int).Exp(new(big.Int).SetBytes(signature), big.NewInt(int64(key.E)), key.N)
	_, input, _ := bytes.Cut(padded.Bytes(), []byte{0})
	return input, rsa.VerifyPKCS1v15(key, 0, input, signature)
}

// keyEncrypt implements key.encrypt(RSA key, data, hash, label). It uses OAEP, or PKCS #1 v1.5 if the hash is null.
func keyEncrypt(c *Call) (any, error) {
	key, ok := publicKeyOf(c.keyArg(0)).(*rsa.PublicKey)
	if !ok {
		return nil, errIncompatibleKey
	}
	if !c.Has(2) {
		//lint:ignore SA1019 Existing services require this padding. Decryption, where the weakness lies, is not offered.
		return rsa.EncryptPKCS1v15(rand.Reader, key, c.Bytes(1))
	}
	return rsa.EncryptOAEP(c.hashByName(c.String(2)).New(), rand.Reader, key, c.Bytes(1), c.kdfInputArg(3))
}

// keyDecrypt implements key.decrypt(RSA private key, data, hash, label) with OAEP.
func keyDecrypt(c *Call) (any, error) {
	key, ok := c.keyArg(0).(*rsa.PrivateKey)
	if !ok {
		return nil, errIncompatibleKey
	}
	return rsa.DecryptOAEP(c.hashByName(c.String(2)).New(), nil, key, c.Bytes(1), c.kdfInputArg(3))
}

// keyDeriveSharedSecret implements key.agree(private key, the peer's key) and returns the ECDH or X25519 shared secret.
func keyDeriveSharedSecret(c *Call) (any, error) {
	private, err := asECDH[*ecdh.PrivateKey](c.keyArg(0))
	if err != nil {
		return nil, err
	}
	public, err := asECDH[*ecdh.PublicKey](publicKeyOf(c.keyArg(1)))
	if err != nil {
		return nil, err
	}
	return private.ECDH(public)
}

func asECDH[T any](key any) (converted T, err error) {
	switch key := key.(type) {
	case T:
		return key, nil
	case interface{ ECDH() (T, error) }:
		return key.ECDH()
	}
	return converted, errIncompatibleKey
}
