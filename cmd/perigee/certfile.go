package main

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// certFiles collects certificates and keys from PEM or DER files, in any order and ignoring surrounding text.
type certFiles struct {
	certs []*x509.Certificate
	keys  []crypto.Signer
}

// add parses one file. For an unsupported format, the error includes a command that converts it.
func (f *certFiles) add(name string, b []byte) error {
	b = strict.NormalizeEncoding(b)
	block, rest := pem.Decode(b)
	if block == nil {
		return f.addDER(name, b)
	}
	for ; block != nil; block, rest = pem.Decode(rest) {
		switch kind := block.Type; {
		case kind == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "":
			return fmt.Errorf("%s: the key is encrypted: remove its password with `openssl pkey -in %s -out key.pem`, "+
				"and import key.pem", name, name)
		case kind == "CERTIFICATE" || strings.HasSuffix(kind, "PRIVATE KEY"):
			if err := f.addDER(name, block.Bytes); err != nil {
				return err
			}
		case strings.HasSuffix(kind, "CERTIFICATE REQUEST"):
			return fmt.Errorf("%s is a certificate signing request: import the certificate that the CA issued for it", name)
		case kind == "PKCS7":
			return fmt.Errorf("%s holds certificates as PKCS #7: extract them with `openssl pkcs7 -print_certs -in %s "+
				"-out chain.pem`, and import chain.pem", name, name)
		} // ignore other blocks, such as EC parameters
	}
	return nil
}

// addDER reads one certificate or key.
func (f *certFiles) addDER(name string, der []byte) error {
	if cert, err := x509.ParseCertificate(der); err == nil {
		f.certs = append(f.certs, cert)
		return nil
	}
	var key any
	var err error
	for _, parse := range []func([]byte) (any, error){
		x509.ParsePKCS8PrivateKey,
		func(b []byte) (any, error) { return x509.ParsePKCS1PrivateKey(b) },
		func(b []byte) (any, error) { return x509.ParseECPrivateKey(b) },
	} {
		if key, err = parse(der); err == nil {
			break
		}
	}
	if signer, ok := key.(crypto.Signer); ok && err == nil {
		f.keys = append(f.keys, signer)
		return nil
	}
	var outer asn1.RawValue
	switch _, err := asn1.Unmarshal(der, &outer); {
	case err != nil || outer.Tag != asn1.TagSequence:
		return fmt.Errorf("%s holds neither a certificate nor a key: expected a PEM file with a line \"-----BEGIN "+
			"CERTIFICATE-----\" or \"-----BEGIN PRIVATE KEY-----\"", name)
	case bytes.HasPrefix(outer.Bytes, []byte{2, 1, 3}): // the version of PKCS #12
		return fmt.Errorf("%s is a PKCS #12 file (.pfx, .p12): extract its contents with `openssl pkcs12 -in %s "+
			"-nodes -out all.pem`, and import all.pem as CHAIN and as KEY", name, name)
	case bytes.HasPrefix(outer.Bytes, []byte{6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 2}): // signed data of PKCS #7
		return fmt.Errorf("%s holds certificates as PKCS #7 (.p7b): extract them with `openssl pkcs7 -print_certs "+
			"-inform der -in %s -out chain.pem`, and import chain.pem", name, name)
	}
	return fmt.Errorf("%s contains neither a certificate nor a key of a type that TLS supports", name)
}

// chainAndKey returns a private key and its certificate chain, leaf first.
func (f *certFiles) chainAndKey() (chain []*x509.Certificate, key crypto.Signer, err error) {
	if len(f.certs) == 0 {
		return nil, nil, errors.New("the files hold no certificate")
	}
	if len(f.keys) == 0 {
		return nil, nil, errors.New("the files hold no private key: provide the key that was used to request the certificate")
	}
	rest := slices.Clone(f.certs)
	take := func(is func(*x509.Certificate) bool) bool {
		i := slices.IndexFunc(rest, is)
		if i < 0 {
			return false
		}
		chain, rest = append(chain, rest[i]), slices.Delete(rest, i, i+1)
		return true
	}
	for _, key = range f.keys {
		public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
		if ok && take(func(c *x509.Certificate) bool { return public.Equal(c.PublicKey) }) {
			break
		}
	}
	if chain == nil {
		return nil, nil, fmt.Errorf("the private key belongs to none of the %d certificates, the first of which is "+
			"for %s: provide the key that was used to request the certificate", len(f.certs), f.certs[0].Subject)
	}
	for take(func(c *x509.Certificate) bool { return chain[len(chain)-1].CheckSignatureFrom(c) == nil }) {
	}
	return append(chain, rest...), key, nil // the rest may be cross-signed certificates
}

// encodeCertAndKeyPEM returns a chain and its key as PEM.
func encodeCertAndKeyPEM(chain []*x509.Certificate, key crypto.Signer) (certs, private []byte, err error) {
	for _, c := range chain {
		certs = append(certs, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return certs, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}
