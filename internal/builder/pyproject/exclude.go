package pyproject

import (
	"bytes"
	"crypto/x509"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	secretFilePatterns = strings.Fields(`.env .env.* .env-* .env_* *.env .envrc .dev.vars .dev.vars.* local.settings.json .netrc .npmrc
		.pypirc .htpasswd .pgpass .git-credentials .ssh .gnupg .aws .azure .kube .docker *.p12 *.pfx *.jks *.keystore *.ppk
		*.tfstate *.tfstate.*`)
	versionControlNames = strings.Fields(`.git .hg .svn .bzr .jj`)

	// toolingFilePatterns are left out unless the project asks for them.
	toolingFilePatterns = strings.Fields(`__pycache__ *.pyc node_modules .*_cache .cache .tox .nox .hypothesis .coverage htmlcov
		.ipynb_checkpoints .idea .vscode .github .aws-sam .serverless .terraform .vercel .python_packages .ds_store ._*
		.*.sw[a-p] *~ .gitignore .perigeeignore perigee.toml uv.lock poetry.lock`)

	nativeLibraryPatterns = strings.Fields(`*.so *.so.[0-9]* *.pyd *.dylib *.dll`)
)

// forbiddenReason returns why no configuration can add a file or directory to the bundle, or "".
func forbiddenReason(file string, isDir bool) string {
	switch name := filepath.Base(file); {
	case matchesAny(versionControlNames, name), isDir && IsEnvironment(file):
		return reasonTooling
	case matchesAny(secretFilePatterns, name):
		return reasonCredentials
	case isDir && isNodeDataDir(file):
		return reasonNodeData
	}
	return ""
}

// IsEnvironment reports whether a directory is a virtual environment or a conda environment.
func IsEnvironment(dir string) bool { return exists(dir, "pyvenv.cfg") || exists(dir, "conda-meta") }

// isNodeDataDir recognizes a node's data directory by its contents, because its name is configurable.
func isNodeDataDir(dir string) bool { return exists(dir, "genesis.rec") || exists(dir, "gossip.key") }

// isHomeOrTempDir reports whether a directory usually holds files that are unrelated to a script in it.
func isHomeOrTempDir(dir string) bool {
	home, _ := os.UserHomeDir() // if there is no home directory, only the other paths are checked
	for _, shared := range []string{home, home + "/Desktop", home + "/Documents", home + "/Downloads", os.TempDir(), "/tmp", "/"} {
		if real, err := filepath.EvalSymlinks(shared); err == nil && real == dir {
			return true
		}
	}
	return false
}

// pemPrivateKey also matches a key in a JSON string, as in a service account file. It requires key material, so that
// documentation with a placeholder does not match.
var pemPrivateKey = regexp.MustCompile(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY( BLOCK)?-----(\s|\\[rn]|[\w-]+: .*\n)*[A-Za-z0-9+/]{40}`)

// isPrivateKey reports whether a file holds a private key. Code and package descriptions are never taken for keys.
func isPrivateKey(name string, content []byte) bool {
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

// isUnusedPackageFile reports whether a file or directory in LibDir is not needed at run time.
func isUnusedPackageFile(name string) bool {
	base := path.Base(name)
	switch path.Ext(base) {
	case ".pyi", ".pyx", ".pxd", ".pyc", ".pth":
		return true
	case ".po": // gettext reads the compiled .mo files
		return strings.Contains(name, "/LC_MESSAGES/")
	}
	if strings.Contains(name, ".dist-info/") {
		return base != "METADATA" && base != "entry_points.txt" && base != "top_level.txt"
	}
	return name == LibDir+"/bin" || name == LibDir+"/.lock" || base == "__pycache__"
}
