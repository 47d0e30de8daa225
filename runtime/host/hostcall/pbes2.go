package hostcall

import (
	"crypto"
	"crypto/aes"
	"crypto/rand"
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
)

// encryptedKey is a PKCS #8 key that is encrypted with PBES2 (RFC 8018), using PBKDF2 and AES-CBC.
type encryptedKey struct {
	Scheme struct {
		ID     asn1.ObjectIdentifier
		Params struct {
			KDF struct {
				ID     asn1.ObjectIdentifier
				Params pbkdf2Params
			}
			Cipher struct {
				ID asn1.ObjectIdentifier
				IV []byte
			}
		}
	}
	Data []byte
}

type pbkdf2Params struct {
	Salt       []byte
	Iterations int
	KeyLength  int                      `asn1:"optional"`
	PRF        pkix.AlgorithmIdentifier `asn1:"optional"`
}

type pbes2Cipher struct {
	name    string
	id      asn1.ObjectIdentifier
	keySize int
}

var (
	oidPBES2      = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 13}
	oidPBKDF2     = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 12}
	oidHMACSHA256 = asn1.ObjectIdentifier{1, 2, 840, 113549, 2, 9}

	pbes2Hashes = map[string]crypto.Hash{
		"": crypto.SHA1, "1.2.840.113549.2.7": crypto.SHA1, "1.2.840.113549.2.9": crypto.SHA256,
		"1.2.840.113549.2.10": crypto.SHA384, "1.2.840.113549.2.11": crypto.SHA512,
	}
	pbes2Ciphers = []pbes2Cipher{
		{"aes-128-cbc", asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 1, 2}, 16},
		{"aes-192-cbc", asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 1, 22}, 24},
		{"aes-256-cbc", asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 1, 42}, 32},
	}

	errUnsupportedKeyEncryption = Errorf(CodeUnsupported, "encrypted keys are only supported as PKCS #8 with PBKDF2 and AES-CBC: convert the key with `openssl pkcs8 -topk8 -v2 aes-256-cbc`")
)

// decryptPKCS8 decrypts a key. It returns an unencrypted key unchanged.
func (c *Call) decryptPKCS8(der, passphrase []byte) ([]byte, error) {
	var anyScheme struct {
		Scheme pkix.AlgorithmIdentifier
		Data   []byte
	}
	if _, err := asn1.Unmarshal(der, &anyScheme); err != nil {
		return der, nil
	}
	if passphrase == nil {
		return nil, Errorf("ERR_MISSING_PASSPHRASE", "the key is encrypted and needs a passphrase")
	}
	var k encryptedKey
	if _, err := asn1.Unmarshal(der, &k); err != nil || !k.Scheme.ID.Equal(oidPBES2) || !k.Scheme.Params.KDF.ID.Equal(oidPBKDF2) {
		return nil, errUnsupportedKeyEncryption
	}
	return c.cryptPBES2(&k, passphrase, false)
}

func (c *Call) encryptPKCS8(der []byte, cipherName string, passphrase []byte) (_ []byte, err error) {
	const iterations = 2048 // as in OpenSSL
	i := slices.IndexFunc(pbes2Ciphers, func(p pbes2Cipher) bool { return p.name == cipherName })
	if i < 0 {
		return nil, errUnsupportedKeyEncryption
	}
	random := make([]byte, 2*aes.BlockSize)
	_, _ = rand.Read(random) // It never fails.
	k := encryptedKey{Data: der}
	params := &k.Scheme.Params
	k.Scheme.ID, params.KDF.ID = oidPBES2, oidPBKDF2
	params.Cipher.ID, params.Cipher.IV = pbes2Ciphers[i].id, random[:aes.BlockSize]
	params.KDF.Params = pbkdf2Params{
		Salt:       random[aes.BlockSize:],
		Iterations: iterations,
		PRF:        pkix.AlgorithmIdentifier{Algorithm: oidHMACSHA256, Parameters: asn1.NullRawValue},
	}
	if k.Data, err = c.cryptPBES2(&k, passphrase, true); err != nil {
		return nil, err
	}
	return asn1.Marshal(k)
}

func (c *Call) cryptPBES2(k *encryptedKey, passphrase []byte, encrypt bool) ([]byte, error) {
	kdf, cipher := k.Scheme.Params.KDF.Params, k.Scheme.Params.Cipher
	hash, ok := pbes2Hashes[kdf.PRF.Algorithm.String()]
	i := slices.IndexFunc(pbes2Ciphers, func(p pbes2Cipher) bool { return p.id.Equal(cipher.ID) })
	if !ok || i < 0 {
		return nil, errUnsupportedKeyEncryption
	}
	key := c.pbkdf2(hash, passphrase, kdf.Salt, kdf.Iterations, pbes2Ciphers[i].keySize)
	return cryptBlocks("cbc", c.newAES(key), cipher.IV, slices.Clone(k.Data), encrypt, true)
}
