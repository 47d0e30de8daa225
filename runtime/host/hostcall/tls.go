package hostcall

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// tlsOptions configures the client side of a TLS connection.
type tlsOptions struct {
	ServerName        string   `json:"serverName"`
	CA                *string  `json:"ca"`   // PEM; replaces the roots of the node's operating system
	Cert              string   `json:"cert"` // PEM; the client's certificate chain
	Key               *keyInfo `json:"key"`
	ALPN              []string `json:"alpn"`
	MinVersion        string   `json:"minVersion"`
	MaxVersion        string   `json:"maxVersion"`
	Insecure          bool     `json:"insecure"` // report a failed verification in tlsInfo instead of failing
	SkipHostnameCheck bool     `json:"anyName"`  // the guest checks the server's name itself

	SystemRoots bool     `json:"systemRoots"` // trust the operating system's roots in addition to CA
	Ciphers     []uint16 `json:"ciphers"`     // the IANA numbers of the allowed TLS 1.2 suites; by default, those of package tls
}

// tlsInfo describes a completed handshake.
type tlsInfo struct {
	Version      string            `json:"version"`
	Cipher       string            `json:"cipher"`
	ALPN         string            `json:"alpn"`
	VerifyError  *Error            `json:"unverified,omitempty"`
	Certificates []certificateInfo `json:"certificates"`
}

type certificateInfo struct {
	Raw       []byte            `json:"raw"`
	Subject   map[string]string `json:"subject"`
	Issuer    map[string]string `json:"issuer"`
	AltNames  string            `json:"altNames"` // in OpenSSL's notation, as are the dates
	NotBefore string            `json:"notBefore"`
	NotAfter  string            `json:"notAfter"`
	Serial    string            `json:"serial"`
	CA        bool              `json:"ca"`
}

const (
	tlsHandshakeFuel = 1_000_000
	tlsMemoryBytes   = 128 << 10
)

// tlsVersions maps names to versions. Versions before 1.2 are never negotiated.
var tlsVersions = map[string]uint16{
	"": 0, "TLSv1": tls.VersionTLS10, "TLSv1.1": tls.VersionTLS11, "TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13,
}

// socketStartTLS implements socket.startTLS(handle, tlsOptions). The guest then waits for "open" again.
func socketStartTLS(c *Call) (any, error) {
	n := resourceFromHandleArg[*tcpConnection](c)
	var o tlsOptions
	c.JSON(1, &o)
	size := len(c.args[1].payload)
	c.Charge(tlsHandshakeFuel + parseFuelPerByte*size)
	memory := int64(tlsMemoryBytes + 4*size)
	if err := c.session.Reserve(memory); err != nil {
		return nil, err
	}
	n.reservedBytes += memory
	info := &tlsInfo{}
	config, err := c.tlsConfig(o, info)
	if err != nil {
		return nil, err
	}
	if err := n.socket.StartTLS(config); err != nil {
		return nil, NetworkError(err)
	}
	n.tls = info
	return nil, nil
}

func (c *Call) tlsConfig(o tlsOptions, info *tlsInfo) (*tls.Config, error) {
	minVersion, knownMin := tlsVersions[o.MinVersion]
	maxVersion, knownMax := tlsVersions[o.MaxVersion]
	if !knownMin || !knownMax {
		return nil, Errorf("ERR_TLS_INVALID_PROTOCOL_VERSION", "invalid TLS version: use TLSv1.2 or TLSv1.3")
	}
	if o.ServerName == "" {
		return nil, Errorf(CodeType, "TLS needs the name of the server")
	}
	var roots *x509.CertPool
	if o.CA != nil {
		roots = x509.NewCertPool()
		if o.SystemRoots {
			if system, err := x509.SystemCertPool(); err == nil {
				roots = system
			}
		}
		if !roots.AppendCertsFromPEM(trimPEM([]byte(*o.CA))) {
			return nil, Errorf("ERR_OSSL_PEM_NO_START_LINE", "the TLS option ca contains no certificate in PEM format")
		}
	}
	client, err := c.clientCertificate(o)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		ServerName:           o.ServerName,
		NextProtos:           o.ALPN,
		MinVersion:           max(minVersion, tls.VersionTLS12),
		MaxVersion:           maxVersion,
		CipherSuites:         o.Ciphers,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return client, nil },
		// VerifyConnection replaces the standard verification, so that the guest learns the result in every case.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			info.fillFromState(state)
			if info.VerifyError = verifyServerChain(state.PeerCertificates, roots, o); info.VerifyError != nil && !o.Insecure {
				return info.VerifyError
			}
			return nil
		},
	}, nil
}

// clientCertificate returns the client's certificate, which is empty if the options have none.
func (c *Call) clientCertificate(o tlsOptions) (*tls.Certificate, error) {
	cert := &tls.Certificate{}
	if o.Cert == "" && o.Key == nil {
		return cert, nil
	}
	for block, rest := pem.Decode(trimPEM([]byte(o.Cert))); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			cert.Certificate = append(cert.Certificate, block.Bytes)
		}
	}
	if cert.Certificate == nil || o.Key == nil {
		return nil, Errorf(CodeType, "a TLS client certificate needs both cert and key in PEM format")
	}
	cert.PrivateKey = c.loadKey(*o.Key)
	return cert, nil
}

// verifyServerChain checks a chain and returns nil, or an error with the code that OpenSSL uses.
func verifyServerChain(chain []*x509.Certificate, roots *x509.CertPool, o tlsOptions) *Error {
	intermediates := x509.NewCertPool()
	for _, cert := range chain[1:] {
		intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates})
	if err == nil && !o.SkipHostnameCheck {
		err = chain[0].VerifyHostname(o.ServerName)
	}
	top := chain[len(chain)-1]
	selfSigned := bytes.Equal(top.RawIssuer, top.RawSubject)
	code := "UNABLE_TO_VERIFY_LEAF_SIGNATURE"
	switch invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err); {
	case err == nil:
		return nil
	case errors.As(err, new(x509.HostnameError)):
		code = "ERR_TLS_CERT_ALTNAME_INVALID"
	case isInvalid && invalid.Reason == x509.Expired:
		code = "CERT_HAS_EXPIRED"
	case isInvalid:
		code = "CERT_REJECTED"
	case selfSigned && len(chain) == 1:
		code = "DEPTH_ZERO_SELF_SIGNED_CERT"
	case selfSigned:
		code = "SELF_SIGNED_CERT_IN_CHAIN"
	}
	return &Error{Code: code, Message: fmt.Sprintf("verify the certificate of %s: %v", o.ServerName, err)}
}

func (info *tlsInfo) fillFromState(state tls.ConnectionState) {
	const dateLayout = "Jan _2 15:04:05 2006 GMT"
	info.Version = strings.Replace(tls.VersionName(state.Version), " ", "v", 1)
	info.Cipher, info.ALPN = tls.CipherSuiteName(state.CipherSuite), state.NegotiatedProtocol
	for _, cert := range state.PeerCertificates {
		var names []string
		for _, name := range cert.DNSNames {
			if !strings.Contains(name, ",") { // In the comma-separated list, a name with a comma would look like several names.
				names = append(names, "DNS:"+name)
			}
		}
		for _, ip := range cert.IPAddresses {
			names = append(names, "IP Address:"+ip.String())
		}
		info.Certificates = append(info.Certificates, certificateInfo{
			Raw:       cert.Raw,
			Subject:   distinguishedNameFields(cert.Subject),
			Issuer:    distinguishedNameFields(cert.Issuer),
			AltNames:  strings.Join(names, ", "),
			NotBefore: cert.NotBefore.UTC().Format(dateLayout),
			NotAfter:  cert.NotAfter.UTC().Format(dateLayout),
			Serial:    fmt.Sprintf("%X", cert.SerialNumber.Bytes()),
			CA:        cert.IsCA,
		})
	}
}

var distinguishedNameOIDs = map[string]string{"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.10": "O", "2.5.4.11": "OU"}

func distinguishedNameFields(name pkix.Name) map[string]string {
	fields := map[string]string{}
	for _, attribute := range name.Names {
		if short, ok := distinguishedNameOIDs[attribute.Type.String()]; ok {
			fields[short] = fmt.Sprint(attribute.Value)
		}
	}
	return fields
}
