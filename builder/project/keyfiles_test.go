package project

import (
	"strings"
	"testing"
)

func TestKeyFilesAreNotPublished(t *testing.T) {
	site := files{
		"public/.assetsignore": "!demo.pem",
		"public/account.json":  privateKey,
		"public/[a]/id_rsa":    privateKey,
		"public/prod.env":      "A=1",
		"public/main.tfstate":  "{}",
		"public/demo.pem":      privateKey,
		"public/guide.html":    privateKey,
		"public/sample.env":    "A=1",
		"public/sky.env":       "\x86\x16",
		"public/talk.key":      "PK",
	}

	for _, config := range []files{
		{"wrangler.toml": "assets.directory = 'public'"},
		{"vercel.json": "{}"},
	} {
		expectPacked(t, site.with(config), "files[demo.pem guide.html sample.env sky.env talk.key]", "account.json (may contain credentials)")
	}
}

func TestVercelProjectDoesNotPublishLocalFiles(t *testing.T) {
	project := files{"index.html": "", "api/a.js": worker, "tokens.json": "", "yarn.lock": "", ".gitignore": "tokens.json\n*.lock"}

	expectPacked(t, project, "files[index.html]", "tokens.json (listed in .gitignore)", "!yarn.lock (")
	expectPacked(t, project.with(files{".perigeeignore": "!tokens.json"}), "files[index.html tokens.json]")
}

func TestImportedKeyFileGetsWarning(t *testing.T) {
	project := files{"index.js": "import key from './key.pem' with { type: 'text' }; export default () => key", "key.pem": privateKey}
	expectPacked(t, project, "key.pem is imported or included")
}

func TestCopiesOfCredentialsAreNotPublished(t *testing.T) {
	site := plainSite.with(files{"public/utf16.pem": "\xff\xfe" + strings.Join(strings.Split(privateKey, ""), "\x00") + "\x00"})
	for _, name := range []string{".env~", "#.env#", ".env copy", "prod.env.bak", ".npmrc.old", "a.p12.orig", "a.tfstate.17.backup"} {
		site["public/"+name] = "A=1"
	}
	for _, name := range []string{"a.key~", "id_rsa.backup", "both.crt", "office.ovpn", ".deploy_key"} {
		site["public/"+name] = privateKey
	}
	expectPacked(t, site, "files[index.html]")
}

func TestDocumentationAboutCredentialsIsPublished(t *testing.T) {
	site := plainSite.with(files{
		"public/a.keystore/b.html": "",
		"public/a.tfstate.png":     "",
		"public/search.json":       strings.Repeat("word ", 8000) + privateKey,
	})
	expectPacked(t, site, "files[a.keystore/b.html a.tfstate.png index.html search.json]")
}
