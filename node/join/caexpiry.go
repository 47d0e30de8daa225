package join

import (
	"crypto/x509"
	"fmt"
	"time"
)

// Nodes ignore CA expiry dates (see package identity), but clients enforce them.

// MeshEnd returns the earliest expiry of the CAs in this node's certificate chain.
func (m *Membership) MeshEnd() time.Time {
	end := m.Identity.Root().NotAfter
	for _, der := range m.Identity.Chain()[1:] {
		if ca, err := x509.ParseCertificate(der); err == nil && ca.NotAfter.Before(end) {
			end = ca.NotAfter
		}
	}
	return end
}

// WebRoot returns the original root certificate of the cluster's web CA.
func (m *Membership) WebRoot() (*x509.Certificate, error) {
	root, err := x509.ParseCertificate(m.Genesis.WebRoot)
	if err != nil {
		return nil, fmt.Errorf("the cluster's web CA: %w", err)
	}
	return root, nil
}

// CAEnd returns the earliest expiry of all the cluster's CAs.
func (m *Membership) CAEnd() time.Time {
	end := m.MeshEnd()
	if web, err := m.WebRoot(); err == nil && web.NotAfter.Before(end) {
		end = web.NotAfter
	}
	return end
}
