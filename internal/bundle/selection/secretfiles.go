package selection

import (
	"bytes"
	"encoding/json"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/s3keys"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Private JWKs and the credentials that Perigee reads or prints can have any name, so their content identifies them. Each test
// requires key material, so that documentation with a placeholder does not match.

var (
	// jwkSecretMembers names the secret member of a JWK by its "kty".
	jwkSecretMembers = map[string]string{"RSA": "d", "EC": "d", "OKP": "d", "oct": "k", "AKP": "priv"}
	jwkSecretPattern = regexp.MustCompile(`^[\w+/-]{22,}=*$`) // at least 128 bits

	loginPattern      = regexp.MustCompile(`pg[ct]1_[\w-]+`)
	natsSeedPattern   = regexp.MustCompile(`BEGIN USER NKEY SEED-+\s+SU[A-Z2-7]{56}`)
	nodeSecretPattern = regexp.MustCompile(`(?m)^\s*acme_(eab|dns_key)\s*=\s*["'][^"'\n]+:[\w+/=-]{16,}["']`)

	s3SecretPattern = regexp.MustCompile(`^[!-~]{8,}$`)

	// placeholderPattern matches the keys in AWS's documentation, variables, and words such as YOUR_SECRET_KEY.
	placeholderPattern = regexp.MustCompile(`EXAMPLE|^[<${]|^\D*(?i:key|secret|xxx|\*\*\*|\.\.\.)\D*$`)
)

// minWordlessBytes is the length from which a text without digits is taken for a key, and not for a translated label.
const minWordlessBytes = 32

// isSecretFile applies IsSecret to a file.
func isSecretFile(f *candidate) bool {
	content, ok := f.read(maxKeyFileBytes)
	return ok && IsSecret(f.path, content)
}

// IsSecret reports whether a file holds a private JWK, or credentials that Perigee uses: a token, a CI credential, the keys
// of an S3 service, a NATS login, or a node's settings with an ACME key.
func IsSecret(name string, content []byte) bool {
	name = copyMarkPattern.ReplaceAllString(filepath.Base(name), "")
	if len(content) > maxKeyFileBytes || (patterns{"*.py"}).match(name) {
		return false
	}

	content = strict.NormalizeEncoding(content)
	hasNodeSecret := patterns{"*.toml"}.match(name) && nodeSecretPattern.Match(content)
	return hasNodeSecret || natsSeedPattern.Match(content) || hasPrivateJWK(content) || hasLogin(content) || hasS3Keys(string(content))
}

func hasPrivateJWK(content []byte) bool {
	var document any
	return bytes.Contains(content, []byte("kty")) && json.Unmarshal(content, &document) == nil && containsPrivateJWK(document)
}

// containsPrivateJWK searches a JSON value, such as a key set or an app's settings.
func containsPrivateJWK(value any) bool {
	switch value := value.(type) {
	case string: // a list of variables has its keys as text
		return hasPrivateJWK([]byte(value))
	case []any:
		return slices.ContainsFunc(value, containsPrivateJWK)
	case map[string]any:
		keyType, _ := value["kty"].(string)
		member, isJWK := jwkSecretMembers[keyType]
		secret, _ := value[member].(string)
		return (isJWK && jwkSecretPattern.MatchString(secret)) || containsPrivateJWK(slices.Collect(maps.Values(value)))
	}
	return false
}

// hasLogin looks for a token or a CI credential. Their checksums tell them from shortened examples.
func hasLogin(content []byte) bool {
	return slices.ContainsFunc(loginPattern.FindAll(content, -1), func(text []byte) bool {
		_, notCredential := identity.ParseCredential(string(text))
		_, notToken := identity.ParseToken(string(text))
		return notCredential == nil || notToken == nil
	})
}

// hasS3Keys reports whether a node would accept a text as the credentials of an S3 service.
func hasS3Keys(text string) bool {
	if !strings.Contains(strings.ToLower(text), "key") {
		return false
	}

	settings, _ := s3keys.ReadSettings(text) // an invalid file has none
	keys, err := s3keys.Find(settings)
	secret := keys.SecretAccessKey
	if err != nil || !s3SecretPattern.MatchString(secret) || placeholderPattern.MatchString(secret) {
		return false
	}

	// A site's translations have the same names.
	mayBeLabel := len(secret) < minWordlessBytes && !strings.ContainsAny(secret, "0123456789")
	return !mayBeLabel || strings.Contains(strings.ToLower(text), "aws_secret_access_key")
}
