// Package credentials recognizes the files that a builder must not deploy by accident when it packs a whole directory.
package credentials

import (
	"bytes"
	"crypto/x509"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var secretFilePatterns = strings.Fields(`.env .env.* .env-* .env_* *.env .envrc .dev.vars .dev.vars.* local.settings.json .netrc .npmrc
	.pypirc .htpasswd .pgpass .git-credentials .ssh .gnupg .aws .azure .kube .docker *.p12 *.pfx *.jks *.keystore *.ppk
	*.tfstate *.tfstate.*`)

// IsKnownName reports whether a file or directory with this base name usually holds credentials.
func IsKnownName(name string) bool {
	name = strings.ToLower(name)
	return slices.ContainsFunc(secretFilePatterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, name) // the patterns are valid constants
		return ok
	})
}

// IsNodeDataDir recognizes a node's data directory by its contents, because its name is configurable.
func IsNodeDataDir(dir string) bool {
	return slices.ContainsFunc([]string{"genesis.rec", "gossip.key"}, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	})
}

// pemPrivateKey also matches a key in a JSON string, as in a service account file. It requires key material, so that
// documentation with a placeholder does not match.
var pemPrivateKey = regexp.MustCompile(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY( BLOCK)?-----(\s|\\[rn]|[\w-]+: .*\n)*[A-Za-z0-9+/]{40}`)

// IsPrivateKey reports whether a file holds a private key. Code and package descriptions are never taken for keys.
func IsPrivateKey(name string, content []byte) bool {
	switch extension := strings.ToLower(path.Ext(name)); {
	case extension == ".py" || path.Base(name) == "METADATA":
		return false
	case bytes.Contains(content, []byte("PRIVATE KEY")) && pemPrivateKey.Match(content):
		return true
	case extension == ".key":
		return !bytes.Contains(content, []byte("PUBLIC KEY"))
	case len(content) == 0 || content[0] != 0x30: // DER keys start with an ASN.1 sequence
		return false
	}
	_, pkcs8 := x509.ParsePKCS8PrivateKey(content)
	_, pkcs1 := x509.ParsePKCS1PrivateKey(content)
	_, sec1 := x509.ParseECPrivateKey(content)
	return pkcs8 == nil || pkcs1 == nil || sec1 == nil
}
