package wasip2

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"syscall"

	"github.com/perigee-edge/perigee/runtime/abi/outbound"
)

// httpError is a case of wasi:http's variant error-code.
type httpError byte

// Error codes that the host returns.
const (
	codeDNS             = 1
	codeRefused         = 6
	codeTerminated      = 7
	codeConnectTimeout  = 8
	codeReadTimeout     = 9
	codeConnectionLimit = 11
	codeTLS             = 12
	codeCertificate     = 13
	codeDenied          = 15
	codeURIInvalid      = 19
	codeResponseTimeout = 33
	codeInternal        = 38
)

// httpErrorNames holds the name of each error code, for logging.
var httpErrorNames = [...]string{
	"DNS-timeout", "DNS-error", "destination-not-found", "destination-unavailable", "destination-IP-prohibited",
	"destination-IP-unroutable", "connection-refused", "connection-terminated", "connection-timeout",
	"connection-read-timeout", "connection-write-timeout", "connection-limit-reached", "TLS-protocol-error",
	"TLS-certificate-error", "TLS-alert-received", "HTTP-request-denied", "HTTP-request-length-required",
	"HTTP-request-body-size", "HTTP-request-method-invalid", "HTTP-request-URI-invalid", "HTTP-request-URI-too-long",
	"HTTP-request-header-section-size", "HTTP-request-header-size", "HTTP-request-trailer-section-size",
	"HTTP-request-trailer-size", "HTTP-response-incomplete", "HTTP-response-header-section-size",
	"HTTP-response-header-size", "HTTP-response-body-size", "HTTP-response-trailer-section-size",
	"HTTP-response-trailer-size", "HTTP-response-transfer-coding", "HTTP-response-content-coding",
	"HTTP-response-timeout", "HTTP-upgrade-failed", "HTTP-protocol-error", "loop-detected", "configuration-error",
	"internal-error",
}

func (e httpError) Error() string {
	if int(e) < len(httpErrorNames) {
		return httpErrorNames[e]
	}
	return fmt.Sprintf("error-code %d", byte(e))
}

// httpErrorOf converts a Go error to a wasi:http error code.
func httpErrorOf(err error) httpError {
	var code httpError
	var name *net.DNSError
	var certificate *tls.CertificateVerificationError
	var record tls.RecordHeaderError
	switch {
	case errors.As(err, &code):
		return code
	case errors.As(err, &name):
		return codeDNS
	case errors.As(err, &certificate):
		return codeCertificate
	case errors.As(err, &record):
		return codeTLS
	case errors.Is(err, syscall.ECONNREFUSED):
		return codeRefused
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return codeTerminated
	}
	switch outbound.Code(err) {
	case outbound.Denied:
		return codeDenied
	case outbound.Limited:
		return codeConnectionLimit
	case outbound.TimedOut:
		return codeResponseTimeout
	}
	return codeInternal
}

// logOutboundError logs and returns an outbound request's error, because the guest only receives a code.
func (c *Call) logOutboundError(err error) error {
	c.Log.Line(slog.LevelWarn, []byte("outbound: "+err.Error()))
	return err
}

// putError writes an error as an error-code.
func (c *Call) putError(p uint64, err error) {
	code := httpErrorOf(err)
	c.put8(p, byte(code))
	c.put8(p+8, 0) // none, for cases with an optional payload
	switch code {
	case codeDNS:
		c.put8(p+20, 0)
	case codeInternal:
		c.put8(p+8, 1)
		putList(c, p+12, err.Error())
	}
}
