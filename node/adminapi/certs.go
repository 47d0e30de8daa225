package adminapi

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
)

// Certs lists, renews and imports the certificates of hosts.
type Certs struct {
	*Member

	Issuer *certs.Issuer
	Signer *certs.Signer
	Shared *certs.Certs
}

func (api *Certs) serveCerts(r *http.Request) (any, error) {
	return api.Issuer.Status(r.Context(), api.Shared), nil
}

func (api *Certs) serveCertRenew(r *http.Request) (any, error) {
	return struct{}{}, api.Issuer.Renew(r.Context(), r.URL.Query().Get("name"))
}

func (api *Certs) serveCertImport(r *http.Request) (any, error) {
	var in admin.CertImport
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, certs.MaxImport)).Decode(&in); err != nil {
		return nil, fmt.Errorf("read the certificate: %w", err)
	}
	return struct{}{}, api.Issuer.Import(r.Context(), &in)
}

// serveWebCA handles GET /v1/certs/ca.
func (api *Certs) serveWebCA(r *http.Request) (any, error) {
	der, err := api.Signer.ClientRoot(r.Context())
	if err != nil {
		return nil, fmt.Errorf("the cluster's web CA: %w", err)
	}
	root, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("the cluster's web CA: %w", err)
	}
	return admin.WebCA{Certificate: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), Expires: root.NotAfter}, nil
}
