package identity

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

const (
	uriScheme = "perigee"

	maxIdentityURIBytes = 2048 // identity URI limit in bytes; keeps a chain well within QUIC's 16 KiB handshake limit
	maxLabels           = 16
	maxRoles            = 8
	maxLabelBytes       = 63 // maximum length of a label key or value
)

var oidSubjectAltName = asn1.ObjectIdentifier{2, 5, 29, 17}

// claimsOf extracts the cluster and claims from a node certificate. It requires exactly one subject alternative name, a
// URI in the canonical form described in the package comment. It does not verify the issuer; use VerifyNode for that.
func claimsOf(cert *x509.Certificate) (perigee.ClusterID, perigee.NodeClaims, error) {
	var none perigee.NodeClaims
	switch {
	case len(cert.URIs) == 0:
		return "", none, errors.New("no identity URI: this is not a node certificate")
	case len(cert.URIs) > 1:
		return "", none, fmt.Errorf("the certificate has %d URIs: a node certificate has exactly one", len(cert.URIs))
	case len(cert.DNSNames)+len(cert.EmailAddresses)+len(cert.IPAddresses) > 0:
		return "", none, errors.New("a node certificate must have no names other than the identity URI")
	}
	cluster, claims, err := parseClaims(cert.URIs[0].String())
	if err != nil {
		return "", none, err
	}
	// crypto/x509 parsed the URI and drops name types it does not know, so compare the bytes.
	want, err := subjectAltName(encodeClaims(cluster, claims))
	if err != nil {
		return "", none, err
	}
	at := slices.IndexFunc(cert.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(oidSubjectAltName) })
	if at < 0 || !bytes.Equal(cert.Extensions[at].Value, want) {
		return "", none, errors.New("identity URI not in canonical form")
	}
	return cluster, claims, nil
}

// subjectAltName encodes a subject alternative name extension with a single URI (RFC 5280, section 4.2.1.6).
func subjectAltName(uri string) ([]byte, error) {
	const tagURI = 6
	return asn1.Marshal([]asn1.RawValue{{Class: asn1.ClassContextSpecific, Tag: tagURI, Bytes: []byte(uri)}})
}

// encodeClaims returns the canonical identity URI. The claims must have passed checkClaims.
func encodeClaims(cluster perigee.ClusterID, c perigee.NodeClaims) string {
	q := url.Values{"region": {string(c.Region)}}
	if c.Zone != "" {
		q.Set("zone", c.Zone)
	}
	for k, v := range c.Labels {
		q.Add("label", k+"="+v)
	}
	for _, r := range c.Roles {
		q.Add("role", string(r))
	}
	slices.Sort(q["label"])
	slices.Sort(q["role"])
	u := url.URL{Scheme: uriScheme, Host: string(cluster), Path: "/node/" + string(c.ID), RawQuery: q.Encode()}
	return u.String()
}

// parseClaims parses an identity URI, which must be in canonical form.
func parseClaims(s string) (perigee.ClusterID, perigee.NodeClaims, error) {
	var c perigee.NodeClaims
	if len(s) > maxIdentityURIBytes {
		return "", c, fmt.Errorf("identity URI of %d bytes, the limit is %d", len(s), maxIdentityURIBytes)
	}
	u, err := url.Parse(s)
	if err != nil {
		return "", c, fmt.Errorf("identity URI: %w", err)
	}
	id, ok := strings.CutPrefix(u.Path, "/node/")
	if u.Scheme != uriScheme || !ok {
		return "", c, fmt.Errorf("identity URI %.80q: want %s://<cluster>/node/<id>", s, uriScheme)
	}
	q, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return "", c, fmt.Errorf("identity URI: %w", err)
	}
	cluster := perigee.ClusterID(u.Host)
	c.ID = perigee.NodeID(id)
	if err := setClaimsFromQuery(&c, q); err != nil {
		return "", perigee.NodeClaims{}, fmt.Errorf("identity URI: %w", err)
	}
	if err := checkClaims(cluster, c); err != nil {
		return "", perigee.NodeClaims{}, fmt.Errorf("identity URI: %w", err)
	}
	if encodeClaims(cluster, c) != s {
		return "", perigee.NodeClaims{}, errors.New("identity URI not in canonical form")
	}
	return cluster, c, nil
}

func setClaimsFromQuery(c *perigee.NodeClaims, q url.Values) error {
	for _, key := range slices.Sorted(maps.Keys(q)) {
		values := q[key]
		switch key {
		case "region":
			c.Region = perigee.Region(values[0])
		case "zone":
			c.Zone = values[0]
		case "role":
			for _, v := range values {
				c.Roles = append(c.Roles, perigee.Role(v))
			}
			continue
		case "label":
			c.Labels = make(map[string]string, len(values))
			for _, v := range values {
				k, val, _ := strings.Cut(v, "=")
				if _, twice := c.Labels[k]; twice {
					return fmt.Errorf("label %.80q appears twice", k)
				}
				c.Labels[k] = val
			}
			continue
		default:
			return fmt.Errorf("unknown claim %.40q: upgrade this node if a newer one issued the certificate", key)
		}
		if len(values) > 1 {
			return fmt.Errorf("claim %q appears %d times", key, len(values))
		}
	}
	return nil
}

// checkClaims validates the syntax and size of the claims.
func checkClaims(cluster perigee.ClusterID, c perigee.NodeClaims) error {
	if err := checkClusterID(cluster); err != nil {
		return err
	}
	if err := perigee.CheckLabel(string(c.ID)); err != nil {
		return fmt.Errorf("node name: %w", err)
	}
	if err := perigee.CheckLabel(string(c.Region)); err != nil {
		return fmt.Errorf("region: %w", err)
	}
	if c.Zone != "" {
		if err := perigee.CheckLabel(c.Zone); err != nil {
			return fmt.Errorf("zone: %w", err)
		}
	}
	if err := checkRoles(c.Roles); err != nil {
		return err
	}
	if err := checkLabels(c.Labels); err != nil {
		return err
	}
	if n := len(encodeClaims(cluster, c)); n > maxIdentityURIBytes {
		return fmt.Errorf("the node's certificate claims take %d bytes, the limit is %d: use fewer or shorter labels", n, maxIdentityURIBytes)
	}
	return nil
}

func checkRoles(roles []perigee.Role) error {
	if len(roles) > maxRoles {
		return fmt.Errorf("the node has %d roles, the limit is %d", len(roles), maxRoles)
	}
	for i, r := range roles {
		if err := perigee.CheckLabel(string(r)); err != nil {
			return fmt.Errorf("role: %w", err)
		}
		if slices.Contains(roles[:i], r) {
			return fmt.Errorf("role %q appears twice", r)
		}
	}
	return nil
}

func checkLabels(labels map[string]string) error {
	if len(labels) > maxLabels {
		return fmt.Errorf("the node has %d labels, the limit is %d", len(labels), maxLabels)
	}
	for k, v := range labels {
		if k == "" || len(k) > maxLabelBytes || strings.Trim(k, labelKeyChars) != "" {
			return fmt.Errorf("label key %.80q: use 1 to %d of a-z, A-Z, 0-9, '-', '_', '.' and '/'", k, maxLabelBytes)
		}
		if v == "" || len(v) > maxLabelBytes || strings.ContainsFunc(v, notPrintable) {
			return fmt.Errorf("value of label %q: %.80q: use 1 to %d printable ASCII characters without spaces", k, v, maxLabelBytes)
		}
	}
	return nil
}

const labelKeyChars = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./"

func notPrintable(r rune) bool { return r <= ' ' || r > '~' }
