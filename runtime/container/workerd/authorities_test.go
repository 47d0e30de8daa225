package workerd

import (
	"encoding/pem"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

func TestOnlyCertificatesUnderNamesWithCAAreTrusted(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	ca := encode("CERTIFICATE", server.Certificate().Raw)

	for _, tt := range []struct {
		name, value string
		want        []string
	}{
		{"CA", ca + ca, []string{ca}},
		{"db_ca_cert", strings.ReplaceAll(ca, "\n", `\n`), []string{ca}},
		{"CA_AND_KEY", encode("PRIVATE KEY", []byte("secret")) + ca, []string{ca}},
		{"BROKEN_CA", encode("CERTIFICATE", []byte("nonsense")), nil},
		{"SAML_CERTIFICATE", ca, nil},
	} {
		if got := PrivateCAs(map[string]string{tt.name: tt.value}); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
