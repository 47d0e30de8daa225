package identity

import (
	"bytes"
	"crypto"
	"encoding/pem"
	"errors"
	"fmt"
)

const (
	pemTypeCertificate = "CERTIFICATE"

	maxCACerts = 2 // an intermediate and its root
)

// Marshal encodes the CA and its private key for storage (see SaveSecret) or for another signer. The result is PEM: the
// certificate chain, ending with the root, followed by the PKCS#8 key.
func (a *Authority) Marshal() ([]byte, error) {
	key, err := marshalKey(a.key)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", a, err)
	}
	var out bytes.Buffer
	for _, cert := range a.chain {
		out.Write(encodeCert(cert.Raw))
	}
	out.Write(key)
	return out.Bytes(), nil
}

// ParseAuthority decodes the output of Marshal. It checks that the key matches the first certificate and that the chain
// leads to a self-signed root. It does not check validity periods.
func ParseAuthority(b []byte) (*Authority, error) {
	a, err := parseAuthority(b)
	if err != nil {
		return nil, fmt.Errorf("read CA: %w", err)
	}
	return a, nil
}

func parseAuthority(b []byte) (*Authority, error) {
	if len(b) > maxSecretFileBytes {
		return nil, fmt.Errorf("the CA file has %d bytes, the limit is %d", len(b), maxSecretFileBytes)
	}
	a := &Authority{}
	for a.key == nil {
		block, rest := pem.Decode(b)
		switch {
		case block == nil:
			return nil, fmt.Errorf("no PEM block %q at the end: the file is truncated or does not contain a CA", pemTypePrivateKey)
		case block.Type == pemTypePrivateKey:
			key, err := parseKey(block.Bytes)
			if err != nil {
				return nil, err
			}
			a.key = key
		case block.Type == pemTypeCertificate && len(a.chain) < maxCACerts:
			cert, err := parseCert(block.Bytes)
			if err != nil {
				return nil, err
			}
			a.chain = append(a.chain, cert)
		default:
			return nil, fmt.Errorf("unexpected PEM block %.40q: want 1 or 2 of %q and one %q", block.Type, pemTypeCertificate, pemTypePrivateKey)
		}
		b = rest
	}
	if len(bytes.TrimSpace(b)) > 0 {
		return nil, errors.New("unexpected data after the CA's private key")
	}
	return a, a.check()
}

// check verifies the key and chain, and sets the cluster and kind from the certificate.
func (a *Authority) check() (err error) {
	if len(a.chain) == 0 {
		return fmt.Errorf("the CA file has a key without a certificate: want a PEM block %q before the key", pemTypeCertificate)
	}
	if a.cluster, a.kind, err = parseCAName(a.Cert()); err != nil {
		return err
	}
	pub, ok := a.key.Public().(interface{ Equal(crypto.PublicKey) bool })
	if !ok || !pub.Equal(a.Cert().PublicKey) {
		return fmt.Errorf("the private key does not match %s", a)
	}
	root := a.chain[len(a.chain)-1]
	if a.kind == caIntermediate {
		if len(a.chain) != 2 {
			return fmt.Errorf("the root certificate of %s is missing", a)
		}
		if err := checkMeshCA(a.Cert()); err != nil {
			return err
		}
		if err := a.Cert().CheckSignatureFrom(root); err != nil {
			return fmt.Errorf("%s is not signed by the root certificate in the same file: %w", a, err)
		}
		return checkRoot(root, a.cluster)
	}
	if len(a.chain) != 1 {
		return fmt.Errorf("%s is a root CA, but another certificate follows it in the file", a)
	}
	if a.kind == caMesh {
		return checkRoot(root, a.cluster)
	}
	return checkWebRoot(root)
}

func encodeCert(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: pemTypeCertificate, Bytes: der})
}
