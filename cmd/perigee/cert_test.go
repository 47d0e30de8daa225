package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"
)

// signed is a certificate and its key.
type signed struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// issue creates a certificate that is signed by a parent, or self-signed if there is none.
func issue(t *testing.T, name string, ca bool, by *signed) *signed {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour),
		IsCA: ca, BasicConstraintsValid: true, DNSNames: []string{name},
	}
	if by == nil {
		by = &signed{c, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, c, by.cert, key.Public(), by.key)
	if err != nil {
		t.Fatal(err)
	}
	if c, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	return &signed{c, key}
}

// block returns one PEM block of a certificate file.
func block(kind string, der []byte, headers ...string) string {
	b := &pem.Block{Type: kind, Bytes: der, Headers: map[string]string{}}
	for _, h := range headers {
		b.Headers[h] = "x"
	}
	return "Bag Attributes\n    friendlyName: www\n" + string(pem.EncodeToMemory(b))
}

// The files have the formats in which CAs and other tools deliver certificates and keys.
func TestCertificateFilesInCommonFormatsYieldOrderedChain(t *testing.T) {
	root := issue(t, "root", true, nil)
	middle := issue(t, "middle", true, root)
	leaf, other := issue(t, "leaf", false, middle), issue(t, "other", false, root)
	pkcs8, _ := x509.MarshalPKCS8PrivateKey(leaf.key)
	sec1, _ := x509.MarshalECPrivateKey(leaf.key)
	cert := func(s *signed) string { return block("CERTIFICATE", s.cert.Raw) }
	key := block("PRIVATE KEY", pkcs8)
	for name, c := range map[string]struct {
		files []string
		want  string // the chain, or a part of the error
	}{
		"as they should be":           {[]string{cert(leaf) + cert(middle), key}, "[leaf middle]"},
		"the CA first":                {[]string{cert(root) + cert(middle) + cert(leaf), key}, "[leaf middle root]"},
		"one file":                    {[]string{key + cert(middle) + cert(leaf)}, "[leaf middle]"},
		"the key first":               {[]string{key, cert(leaf)}, "[leaf]"},
		"saved on Windows":            {[]string{"\ufeff" + strings.ReplaceAll(cert(leaf), "\n", "\r\n"), key}, "[leaf]"},
		"a key of OpenSSL":            {[]string{cert(leaf), block("EC PARAMETERS", []byte{6, 0}) + block("EC PRIVATE KEY", sec1)}, "[leaf]"},
		"DER":                         {[]string{string(leaf.cert.Raw), string(pkcs8)}, "[leaf]"},
		"another certificate with it": {[]string{cert(other) + cert(leaf), key}, "[leaf other]"},
		"another key":                 {[]string{cert(other), key}, "belongs to none of the 1 certificates"},
		"no key":                      {[]string{cert(leaf)}, "no private key"},
		"no certificate":              {[]string{key}, "no certificate"},
		"an encrypted key":            {[]string{cert(leaf), block("ENCRYPTED PRIVATE KEY", pkcs8)}, "openssl pkey -in file"},
		"an old encrypted key":        {[]string{cert(leaf), block("EC PRIVATE KEY", sec1, "DEK-Info")}, "openssl pkey -in file"},
		"a request":                   {[]string{block("CERTIFICATE REQUEST", nil)}, "that the CA issued"},
		"PKCS #12":                    {[]string{"\x30\x03\x02\x01\x03"}, "openssl pkcs12 -in file"},
		"PKCS #7":                     {[]string{"\x30\x0b\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02"}, "openssl pkcs7 -print_certs -inform der -in file"},
		"PKCS #7 as PEM":              {[]string{block("PKCS7", nil)}, "openssl pkcs7 -print_certs -in file"},
		"a text":                      {[]string{"hello"}, "expected a PEM file with a line"},
	} {
		var files certFiles
		var err error
		for _, f := range c.files {
			if err == nil {
				err = files.add("file", []byte(f))
			}
		}
		var got []string
		if err == nil {
			var chain []*x509.Certificate
			var key crypto.Signer
			if chain, key, err = files.chainAndKey(); err == nil {
				if certs, private, err := encodeCertAndKeyPEM(chain, key); err != nil {
					t.Error(err)
				} else if _, err := tls.X509KeyPair(certs, private); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
			for _, cert := range chain {
				got = append(got, cert.Subject.CommonName)
			}
		}
		if fmt.Sprint(got) != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, %v, want %s", name, got, err, c.want)
		}
	}
}

func TestCertificateChainCheckNamesMissingIntermediateCA(t *testing.T) {
	root := issue(t, "root", true, nil)
	middle := issue(t, "middle", true, root)
	leaf, own, other := issue(t, "leaf", false, middle), issue(t, "own", false, nil), issue(t, "other", true, root)
	for name, c := range map[string]struct {
		chain []*x509.Certificate
		want  string
	}{
		"whole":             {[]*x509.Certificate{leaf.cert, middle.cert}, ""},
		"with the root":     {[]*x509.Certificate{leaf.cert, middle.cert, root.cert}, ""},
		"alone":             {[]*x509.Certificate{leaf.cert}, "CN=middle"},
		"with another CA":   {[]*x509.Certificate{leaf.cert, other.cert}, "CN=middle"},
		"signed by its key": {[]*x509.Certificate{own.cert}, ""},
	} {
		if got := missingIssuer(c.chain); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
