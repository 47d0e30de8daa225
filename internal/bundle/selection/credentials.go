package selection

import (
	"bytes"
	"crypto/x509"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// The names of credentials.
var (
	// No rule makes these static files.
	reservedNames patterns = strings.Fields(`.env .env.* .dev.vars .dev.vars.* .netrc .npmrc .pypirc .htpasswd .git-credentials
		.ssh .gnupg .aws .azure .kube .docker`)

	keyStoreNames patterns = strings.Fields(`.envrc .pgpass local.settings.json master.key
		*.p12 *.pfx *.jks *.keystore *.ppk *.tfstate *.tfstate.*backup *.tfstate.json`)

	// Examples and textures have these names too.
	variableNames patterns = strings.Fields(`*.env .env-* .env_*`)
	exampleNames  patterns = strings.Fields(`*example* *sample* *template*`)

	variableTemplateNames patterns = strings.Fields(`.env*.example .env*.sample .env*.template .dev.vars.example`)

	// These files, and those without an extension, are credentials if they contain a private key.
	keyFileNames patterns = strings.Fields(`*.key *.pem *.der *.p8 *.asc *.json *.txt *.bak *.old`)

	// So are these, except in an image, whose programs read them.
	otherKeyFileNames patterns = strings.Fields(`*.crt *.cer *.ovpn *.priv *.pk8 *.yaml *.yml .*`)

	// A program may need these, but no visitor does.
	toolSecretNames   patterns = strings.Fields(`*.tfvars *.tfvars.json client_secret*.json *.kdbx`)
	toolSecretPattern          = regexp.MustCompile(`\bGOCSPX-[\w-]{28}|\bAGE-SECRET-KEY-1[0-9A-Z]{58}`) // Google's OAuth clients, and age

	// copyMarkPattern matches what editors, file managers and people add to the name of a copy.
	copyMarkPattern = regexp.MustCompile(`(?i)^#|([~#]|\.(bak|old|orig|backup|save)| copy( \d+)?)+$`)
)

const (
	maxKeyFileBytes  = 32 << 10 // tells a key from a site's data, such as a search index that quotes one
	maxImageKeyBytes = 64 << 10 // the same for the files of an image
	maxSearchedBytes = 16 << 20 // bounds the other files that are searched for a key
)

// credentialReason returns Credentials, NodeData or "".
func (s Selector) credentialReason(f *candidate, name string, isDir bool) string {
	file := f.path
	switch {
	case s.is(Public|Mounted) && reservedNames.match(file):
		return Credentials
	case s.allowsCredential(name, isDir):
		return ""
	case s.is(Image|Included) && IsInPackage(name):
		// A package may need the keys that it has published.
		if strings.HasPrefix(path.Base(name), ".") && hasCredentialName(file) {
			return Unwanted
		}
		return ""
	case isDir && IsNodeDataDir(file):
		return NodeData
	case s.isCredential(f, isDir):
		return Credentials
	}
	return ""
}

// isCredential searches a file once for each use.
func (s Selector) isCredential(f *candidate, isDir bool) bool {
	found, isKnown := f.credentials[s.Use]
	if isKnown {
		return found
	}

	isPublicFile := s.is(Public) && !isDir
	found = s.suspects(f) || (!s.is(Python) && isSecretFile(f)) || (isPublicFile && isToolSecret(f))
	if f.credentials == nil {
		f.credentials = map[Use]bool{}
	}
	f.credentials[s.Use] = found
	return found
}

// allowsCredential reports whether the project wants a file even if it is a credential. A pattern such as !* is not
// enough, because it was written without that file in mind.
func (s Selector) allowsCredential(name string, isDir bool) bool {
	switch {
	case s.is(Public):
		return s.assets.names(name, isDir)
	case s.is(Guessed | Python):
		return false
	}
	return slices.Contains(s.Named, name) || s.rules().ExceptsByName(name, isDir)
}

// suspects reports whether a file counts as a credential. The less the author has chosen it, the less evidence is needed.
func (s Selector) suspects(f *candidate) bool {
	switch {
	case s.is(Python):
		return hasCredentialName(f.path)
	case s.is(Guessed):
		return hasCredentialName(f.path) || containsKey(f, maxSearchedBytes) || isKeyFile(f)
	case s.is(Image): // code that contains a key is still needed
		return hasCredentialName(f.path) || (hasKeyFileName(f.path) && containsKey(f, maxImageKeyBytes))
	}
	return isKeyFile(f)
}

// HoldsCredentials reports whether a file exists to hold credentials.
func HoldsCredentials(file string) bool {
	f := new(Cache).lookUp(file, nil)
	return isKeyFile(f) || isSecretFile(f)
}

// isKeyFile recognizes key stores, variables, and keys in PEM or DER. A name alone is often not enough: a page may quote a key,
// a presentation may end in .key, and a texture in .env.
func isKeyFile(f *candidate) bool {
	file := f.path
	original := copyMarkPattern.ReplaceAllString(filepath.Base(file), "")
	isCopy := original != filepath.Base(file)
	if keyStoreNames.match(file) || keyStoreNames.match(original) || (isCopy && reservedNames.match(original)) {
		return f.info != nil && !f.info.IsDir() // API documentation has directories such as android.security.keystore
	}

	mayHaveVariables := variableNames.match(original) && !exampleNames.match(original)
	mayHaveKey := isCopy || hasKeyFileName(file) || otherKeyFileNames.match(file)
	if !mayHaveVariables && !mayHaveKey {
		return false
	}

	content, ok := f.read(maxKeyFileBytes)
	content = strict.NormalizeEncoding(content)
	return ok && ((mayHaveVariables && utf8.Valid(content)) || IsPrivateKey("", content))
}

func isToolSecret(f *candidate) bool {
	original := copyMarkPattern.ReplaceAllString(filepath.Base(f.path), "")
	if toolSecretNames.match(original) {
		return !exampleNames.match(original)
	}
	if !hasKeyFileName(f.path) {
		return false
	}

	content, _ := f.read(maxKeyFileBytes) // a large file is a site's data
	return toolSecretPattern.Match(content)
}

func hasCredentialName(file string) bool {
	return reservedNames.match(file) || keyStoreNames.match(file) || variableNames.match(file) || patterns{"*.tfstate.*"}.match(file)
}

func hasKeyFileName(file string) bool { return filepath.Ext(file) == "" || keyFileNames.match(file) }

// containsKey applies IsPrivateKey to a file of up to limit bytes.
func containsKey(f *candidate, limit int64) bool {
	content, ok := f.read(limit)
	return ok && IsPrivateKey(f.path, content)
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
