package identity

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// caKind is the type of a CA. It is also the suffix of the CA's common name.
type caKind string

const (
	caMesh         caKind = "mesh CA"
	caIntermediate caKind = "mesh intermediate CA"
	caWeb          caKind = "web CA"
)

func caName(cluster perigee.ClusterID, kind caKind) string {
	return "Perigee " + string(cluster) + " " + string(kind)
}

// parseCAName extracts the cluster and kind from a CA's common name.
func parseCAName(cert *x509.Certificate) (perigee.ClusterID, caKind, error) {
	name := cert.Subject.CommonName
	rest, ok := strings.CutPrefix(name, "Perigee ")
	cluster, kind, _ := strings.Cut(rest, " ")
	if !ok || checkClusterID(perigee.ClusterID(cluster)) != nil {
		return "", "", fmt.Errorf("%.80q is not a Perigee cluster CA", name)
	}
	switch k := caKind(kind); k {
	case caMesh, caIntermediate, caWeb:
		return perigee.ClusterID(cluster), k, nil
	}
	return "", "", fmt.Errorf("%.80q is not a Perigee cluster CA", name)
}

// checkRoot checks that a certificate is a valid mesh root for the cluster.
func checkRoot(root *x509.Certificate, cluster perigee.ClusterID) error {
	if err := checkRootFields(root, cluster); err != nil {
		return err
	}
	if err := root.CheckSignatureFrom(root); err != nil {
		return fmt.Errorf("%s is not signed by itself: %w", root.Subject.CommonName, err)
	}
	return nil
}

// checkRootFields is like checkRoot but skips the self-signature, which adds nothing for a root that is already
// trusted.
func checkRootFields(root *x509.Certificate, cluster perigee.ClusterID) error {
	if root == nil {
		return errors.New("no root certificate")
	}
	got, kind, err := parseCAName(root)
	switch {
	case err != nil:
		return err
	case kind != caMesh:
		return fmt.Errorf("%s is not a cluster root CA", root.Subject.CommonName)
	case got != cluster:
		return fmt.Errorf("root certificate belongs to cluster %s, expected %s", got, cluster)
	}
	return checkMeshCA(root)
}

// checkMeshCA checks that a certificate may sign node certificates. crypto/x509 omits some of these checks when it
// verifies a chain.
func checkMeshCA(ca *x509.Certificate) error {
	if _, ok := ca.PublicKey.(ed25519.PublicKey); !ok {
		return fmt.Errorf("the CA has an %s key: want an Ed25519 key", describeKeyType(ca.PublicKey))
	}
	return checkCA(ca)
}

func checkWebRoot(ca *x509.Certificate) error {
	if k, ok := ca.PublicKey.(*ecdsa.PublicKey); !ok || k.Curve != elliptic.P256() {
		return fmt.Errorf("the CA has an %s key: want an ECDSA P-256 key", describeKeyType(ca.PublicKey))
	}
	if err := ca.CheckSignatureFrom(ca); err != nil {
		return fmt.Errorf("%s is not signed by itself: %w", ca.Subject.CommonName, err)
	}
	return checkCA(ca)
}

func checkCA(ca *x509.Certificate) error {
	markedAsCA := ca.Version == 3 && ca.BasicConstraintsValid && ca.IsCA
	if !markedAsCA || ca.KeyUsage&x509.KeyUsageCertSign == 0 {
		return fmt.Errorf("certificate %.80q is not a CA certificate", ca.Subject.CommonName)
	}
	return nil
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05Z") }
