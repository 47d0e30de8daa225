package workerd

import (
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRootCertificatesAreFoundOnEachDistribution(t *testing.T) {
	for system, want := range map[string]string{
		"Debian":    "/etc/ssl/certs/ca-certificates.crt",
		"Fedora 44": "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
		"RHEL":      "/etc/pki/tls/certs/ca-bundle.crt",
	} {
		root := fstest.MapFS{want[1:]: {}}
		got, err := findCertificates(func(path string) (fs.FileInfo, error) { return root.Stat(strings.TrimPrefix(path, "/")) })
		if got != want {
			t.Errorf("%s: got %q, %v", system, got, err)
		}
	}
}
