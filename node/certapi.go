package node

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/webcert"
)

func (n *Node) registerCertRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/certs", jsonHandler(func(r *http.Request) (any, error) { return n.certIssuer.Status(r.Context(), n.webCerts), nil }))
	mux.HandleFunc("GET /v1/certs/ca", jsonHandler(n.serveWebCA))
	mux.HandleFunc("POST /v1/certs/renew", jsonHandler(n.serveCertRenew))
	mux.Handle("POST /v1/certs/import", n.trackPendingWrite(jsonHandler(n.serveCertImport)))
}

// requireOperator returns an error unless the request uses an operator key or the admin socket.
func (n *Node) requireOperator(r *http.Request, action string) error {
	if pub, ok := peerlink.AdminKeyFrom(r.Context()); ok {
		if p, known := n.gossip.Person(record.KeyIDOf(pub)); !known || p.Role != record.TokenOperator {
			return &gossip.RefusedError{Rule: gossip.RuleRight, Text: action + ": an operator key is required"}
		}
	}
	return nil
}

func (n *Node) serveCertRenew(r *http.Request) (any, error) {
	if err := n.requireOperator(r, "renew a certificate"); err != nil {
		return nil, err
	}
	return struct{}{}, n.certIssuer.Renew(r.Context(), r.URL.Query().Get("name"))
}

func (n *Node) serveCertImport(r *http.Request) (any, error) {
	if err := n.requireOperator(r, "import a certificate"); err != nil {
		return nil, err
	}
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
