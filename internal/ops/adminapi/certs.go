package node

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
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

// missingCertificateProblems reports the hosts for which clients get no certificate that they trust.
func (n *Node) missingCertificateProblems(ctx context.Context) []admin.Problem {
	return missingCertificates(n.View().Desired, n.certIssuer.Status(ctx, n.webCerts), time.Now())
}

// missingCertificates ignores hosts for which nothing was ordered. A cluster without a public CA uses its own on purpose.
func missingCertificates(d *perigee.Desired, certs []admin.CertStatus, now time.Time) (out []admin.Problem) {
	for _, c := range certs {
		p := admin.Problem{Kind: admin.ProblemCertificateMissing, Severity: admin.SeverityCritical, Command: "perigee cert ls"}
		remedy := fmt.Sprintf("run `perigee cert renew %s`, or import one with `perigee cert import`", c.Host)
		if c.Error != "" {
			remedy = fmt.Sprintf("the last order failed (%s): fix that, and then %s", c.Error, remedy)
		}
		switch {
		case c.Expires.IsZero() && c.Error != "":
			p.Message = fmt.Sprintf("%s has no public certificate, so browsers refuse to connect: %s", c.Host, remedy)
		case !c.Expires.IsZero() && c.Expires.Before(now):
			p.Message, p.Since = fmt.Sprintf("the certificate of %s has expired, so browsers refuse to connect: %s", c.Host, remedy), c.Expires
		default:
			continue
		}
		for _, fn := range d.FunctionsAt(c.Host) {
			p.Functions = append(p.Functions, fn.Name)
		}
		slices.Sort(p.Functions)
		if p.Functions = slices.Compact(p.Functions); len(p.Functions) > 0 {
			out = append(out, p)
		}
	}
	return out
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
