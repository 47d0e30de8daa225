package acme

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/mholt/acmez/v3"
	rfc8555 "github.com/mholt/acmez/v3/acme"
)

// ErrNotDelivered means that the CA has validated the name and was asked to sign, but neither the certificate nor a
// refusal arrived. The certificate may exist, and count towards the CA's limits.
var ErrNotDelivered = errors.New("the CA has not delivered the certificate")

// obtain places one order. Its errors include ErrNotDelivered.
func obtain(ctx context.Context, client *acmez.Client, params acmez.OrderParameters) ([]rfc8555.Certificate, error) {
	csr := &watchedCSR{source: params.CSR}
	params.CSR = csr
	chains, err := client.ObtainCertificate(ctx, params)

	// The problem of an order that has become invalid is a pointer.
	refused := errors.As(err, new(rfc8555.Problem)) || errors.As(err, new(*rfc8555.Problem))
	if err != nil && csr.requested && !refused {
		return nil, fmt.Errorf("%w: %w", ErrNotDelivered, err)
	}
	return chains, err
}

// watchedCSR notices that an order is being finalized, which is when acmez asks for the CSR.
type watchedCSR struct {
	source    acmez.CSRSource
	requested bool
}

func (w *watchedCSR) CSR(ctx context.Context, ids []rfc8555.Identifier) (*x509.CertificateRequest, error) {
	w.requested = true
	return w.source.CSR(ctx, ids)
}
