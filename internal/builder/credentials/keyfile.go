package credentials

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"
)

// maxKeyFileBytes tells a key from a site's data, such as a search index that quotes one.
const maxKeyFileBytes = 32 << 10

var (
	keyStorePattern = regexp.MustCompile(`\.(p12|pfx|jks|keystore|ppk|tfstate(\..*backup)?)$|^(\.envrc|\.pgpass|local\.settings\.json)$`)
	variablePattern = regexp.MustCompile(`.\.env$|^\.env[-_]`) // package bundle knows .env and .env.*
	examplePattern  = regexp.MustCompile(`example|sample|template`)
	keyNamePattern  = regexp.MustCompile(`^[^.]*$|\.(json|pem|key|p8|der|asc)$`)
)

// IsKeyFile reports whether a file exists to hold credentials. It is for directories that the author has chosen to
// deploy, so it needs more evidence than IsKnownName and IsPrivateKey: a page may quote a key, a presentation may end in
// .key, and a texture in .env.
func IsKeyFile(file string) bool {
	name := strings.ToLower(filepath.Base(file))
	isKeyStore := keyStorePattern.MatchString(name)
	mayHaveVariables := variablePattern.MatchString(name) && !examplePattern.MatchString(name)
	if !isKeyStore && !mayHaveVariables && !keyNamePattern.MatchString(name) {
		return false
	}

	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	if isKeyStore || info.Size() > maxKeyFileBytes {
		return isKeyStore
	}

	content, _ := os.ReadFile(file) // an unreadable file cannot be deployed either
	return (mayHaveVariables && utf8.Valid(content)) || IsPrivateKey("", content)
}
