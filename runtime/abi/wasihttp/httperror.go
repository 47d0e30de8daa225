package wasihttp

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
)

// httpError is a case of wasi:http's variant error-code.
type httpError byte

// Error codes that the host returns.
const (
	httpErrDNS                  = 1
	httpErrConnectionRefused    = 6
	httpErrConnectionTerminated = 7
	httpErrConnectTimeout       = 8
	httpErrReadTimeout          = 9
	httpErrConnectionLimit      = 11
	httpErrTLS                  = 12
	httpErrCertificate          = 13
	httpErrRequestDenied        = 15
	httpErrURIInvalid           = 19
	httpErrResponseTimeout      = 33
	httpErrInternal             = 38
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
		return httpErrDNS
	case errors.As(err, &certificate):
		return httpErrCertificate
	case errors.As(err, &record):
		return httpErrTLS
	case errors.Is(err, osnet.ECONNREFUSED):
		return httpErrConnectionRefused
	case errors.Is(err, osnet.ECONNRESET), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return httpErrConnectionTerminated
	}
	switch outbound.Code(err) {
	case outbound.Denied:
		return httpErrRequestDenied
	case outbound.Limited:
		return httpErrConnectionLimit
	case outbound.TimedOut:
		return httpErrResponseTimeout
	}
	return httpErrInternal
}

// logOutboundError logs and returns an outbound request's error, because the guest only receives a code.
func (c *Call) logOutboundError(err error) error {
	c.Log.Line(slog.LevelWarn, []byte("outbound: "+err.Error()))
	return err
}

// getHTTPError reads an error-code, including the message of an internal-error.
func (c *Call) getHTTPError(p uint64) error {
	code := httpError(c.getUint8(p))
	if code != httpErrInternal || c.getUint8(p+8) == 0 {
		return code
	}
	return fmt.Errorf("%w: %.300q", code, c.Read(c.mod, uint32(c.getUint32(p+12)), uint32(c.getUint32(p+16))))
}

// putHTTPError writes an error as an error-code.
func (c *Call) putHTTPError(p uint64, err error) {
	code := httpErrorOf(err)
	c.putUint8(p, byte(code))
	c.putUint8(p+8, 0) // none, for cases with an optional payload
	switch code {
	case httpErrDNS:
		c.putUint8(p+20, 0)
	case httpErrInternal:
		c.putUint8(p+8, 1)
		putList(c, p+12, err.Error())
	}
}
