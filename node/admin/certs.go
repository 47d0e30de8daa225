package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
)

// CertStatus describes the TLS certificate of a host.
type CertStatus struct {
	Host    string         `json:"host"`              // host name or wildcard
	From    string         `json:"from"`              // "public" (a shared certificate) or "cluster" (the cluster's own CA)
	Expires time.Time      `json:"expires,omitzero"`  // expiry of a shared certificate
	Created time.Time      `json:"created,omitzero"`  // when the certificate was distributed to the cluster
	By      perigee.NodeID `json:"by,omitempty"`      // the node that obtained and distributed the certificate
	Issuer  perigee.NodeID `json:"issuer,omitempty"`  // the responsible issuer; empty if there is none or it has no CA configured
	Here    bool           `json:"here"`              // the queried node has the private key
	Running bool           `json:"running,omitempty"` // an order is in progress
	Error   string         `json:"error,omitempty"`   // why the last order failed
	Next    time.Time      `json:"next,omitzero"`     // earliest time of the next attempt
}

// CertImport is an externally issued certificate and its key in PEM format.
type CertImport struct {
	Host  string `json:"host"`
	Chain []byte `json:"chain"`
	Key   []byte `json:"key"`
}

// WebCA is the cluster's own CA, which is used for hosts without a public certificate.
type WebCA struct {
	Certificate string    `json:"certificate"` // PEM, for clients to install
	Expires     time.Time `json:"expires"`
}

// Certs lists the hosts and their web certificates.
func (c *Client) Certs(ctx context.Context) ([]CertStatus, error) {
	return c.get[[]CertStatus](ctx, "/v1/certs")
}

// RenewCert orders a new certificate for a host or wildcard name.
func (c *Client) RenewCert(ctx context.Context, name string) error {
	return c.notify(ctx, "/v1/certs/renew?name="+url.QueryEscape(name), nil)
}

// ImportCert distributes an externally issued certificate to the cluster.
func (c *Client) ImportCert(ctx context.Context, in CertImport) error {
	b, err := json.Marshal(in)
	if err != nil {
		return err
	}
	return c.notify(ctx, "/v1/certs/import", bytes.NewReader(b))
}

// WebCA returns the cluster's own CA.
func (c *Client) WebCA(ctx context.Context) (WebCA, error) {
	return c.get[WebCA](ctx, "/v1/certs/ca")
}
