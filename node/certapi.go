package node

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/webcert"
)

func (n *Node) serveCertRenew(r *http.Request) (any, error) {
	return struct{}{}, n.certIssuer.Renew(r.Context(), r.URL.Query().Get("name"))
}

func (n *Node) serveCertImport(r *http.Request) (any, error) {
	var in admin.CertImport
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, webcert.MaxImport)).Decode(&in); err != nil {
		return nil, fmt.Errorf("read the certificate: %w", err)
	}
	return struct{}{}, n.certIssuer.Import(r.Context(), &in)
}

// serveWebCA handles GET /v1/certs/ca.
func (n *Node) serveWebCA(r *http.Request) (any, error) {
	der, err := n.webCertSigner.ClientRoot(r.Context())
	if err != nil {
		return nil, fmt.Errorf("the cluster's web CA: %w", err)
	}
	root, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("the cluster's web CA: %w", err)
	}
	return admin.WebCA{Certificate: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), Expires: root.NotAfter}, nil
}
