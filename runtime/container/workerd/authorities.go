package workerd

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strings"
)

// PrivateCAs returns the certificates in the variables and secrets whose names have the word CA, each in PEM format. workerd
// takes its roots from its configuration, and ignores the option ca of a connection. A certificate under another name may be
// meant for something else, such as SAML. Private keys and all other text are left out, because the result is written to disk.
func PrivateCAs(env map[string]string) (certificates []string) {
	for name, value := range env {
		if !slices.Contains(strings.Split(strings.ToUpper(name), "_"), "CA") {
			continue
		}

		text := strings.ReplaceAll(value, `\n`, "\n") // as in many .env files
		for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
			if _, err := x509.ParseCertificate(block.Bytes); err == nil {
				certificates = append(certificates, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: block.Bytes})))
			}
		}
	}

	slices.Sort(certificates)
	return slices.Compact(certificates)
}
