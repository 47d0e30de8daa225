package project

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

func TestFolderKeepsBuiltFiles(t *testing.T) {
	site := files{
		"index.html":                      `<script src="/a/entry.js"></script><link href=.theme.css>`,
		".theme.css":                      "p { background: url(.media/dot.png) }",
		".media/dot.png":                  "",
		"a/entry.js":                      `import "./.pnpm-1.js"`,
		"a/.pnpm-1.js":                    `load(["a/.pnpm-2.js"])`,
		"a/.pnpm-2.js":                    "",
		"a/node_modules/.pnpm/b/icon.ttf": "",
		"cvs/ann.pdf":                     "",
	}
	const built = ".media/dot.png .theme.css a/.pnpm-1.js a/.pnpm-2.js a/entry.js a/node_modules/.pnpm/b/icon.ttf cvs/ann.pdf index.html"
	expectPacked(t, site, "[]\nfiles["+built+"]")

	belowPrefix := files{"index.html": `<script src="/shop/en/a/entry.js"></script><link href=.theme.css>`}
	expectPacked(t, site.with(belowPrefix), "[]\nfiles["+built+"]")

	private := files{
		".media/draft.png":         "",
		"tool.js":                  `import "./.settings.js"`,
		".settings.js":             "",
		"help.html":                `Edit ".eslintrc.js" and "./.mcp.json". <script src="/.env.js"></script><pre>import "./.settings.js"</pre>`,
		".eslintrc.js":             "",
		".mcp.json":                "",
		".env.js":                  "",
		"b/package.json":           "{}",
		"b/node_modules/c.js":      "",
		"d/node_modules/.bin/tool": "",
		"d/node_modules/e.js":      "",
		"f/CVS/Entries":            "",
	}
	expectPacked(t, site.with(private), "files["+strings.Replace(built, "cvs/ann.pdf index.html", "b/package.json cvs/ann.pdf help.html index.html tool.js", 1)+"]")
}

func TestHiddenFilesThatPagesMentionAreNamed(t *testing.T) {
	site := files{
		"index.html":       `<script src="app/main.js"></script><img src=".media/a%20b.PNG"><a href=".media/cv.pdf">`,
		"app/main.js":      "fetch('.config.json'); fetch(`/.data/${id}.json`); show(`/.icons/${id}.svg`); find('.cache')",
		".config.json":     "",
		".data/1.json":     "",
		".icons/1.svg":     "",
		".media/a b.PNG":   "",
		".media/cv.pdf":    "",
		".media/draft.pdf": "",
		".cache/a":         "",
		".nojekyll":        "",
	}
	expectPacked(t, site, "files[.media/a b.PNG app/main.js index.html]",
		"left out: .config.json (hidden), .data (hidden), .icons (hidden), .media/cv.pdf (hidden); if the pages need them")

	decided := files{".perigeeignore": "!.config.json\n!.data\n.icons\n!.media/cv.pdf"}
	expectPacked(t, site.with(decided), "[]\nfiles[.config.json .data/1.json .media/a b.PNG .media/cv.pdf app/main.js index.html]")
}

func TestExactNameOverridesGuesses(t *testing.T) {
	guessed := []string{".data/a.json", "README.md", "__pycache__/a", "b/node_modules/c.css"}
	site := files{"index.html": "", "b/package.json": "{}", ".data/.other": "", "key.pem": privateKey}
	for _, name := range append(guessed, ".env", ".git/config", ".DS_Store", ".idea/a", "CVS/Entries") {
		site[name] = ""
	}
	exact := files{".perigeeignore": "!.data\n!README.md\n!__pycache__\n!node_modules\n!.env\n!.git\n!.DS_Store\n!.idea\n!CVS\n!key.pem\n!.perigeeignore"}

	expectPacked(t, site.with(exact), "files["+strings.Join(guessed, " ")+" b/package.json index.html]")
	expectPacked(t, site.with(files{".perigeeignore": "!*\n!.*"}), "files[b/package.json index.html]")
	expectPacked(t, site.with(files{".vercelignore": exact[".perigeeignore"]}), "files[b/package.json index.html]")

	script := files{"index.js": fileReader, "perigee.toml": "include = ['d']", "d/.a": "", "d/.b": "", "d/.env": "", ".perigeeignore": "!.a\n!.env"}
	expectPacked(t, script, `"/d/.a":`, `!"/d/.b":`, `!"/d/.env":`)
}

// packBelow packs a project in apps/web of a repository, and returns the warnings and a lookup for the files in its folder public.
func packBelow(t *testing.T, repository, project files) (notes string, has func(name string) bool) {
	t.Helper()

	all := files{}.with(repository)
	for name, text := range project {
		all["apps/web/"+name] = text
	}
	p, err := Load(filepath.Join(all.write(t), "apps/web"), Options{})
	if err != nil {
		t.Fatal(err)
	}
	archive, err := p.Pack(nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := bundle.Read(archive.Open(), bundle.Limits{})
	if err != nil {
		t.Fatal(err)
	}

	contains := func(fsys fs.FS, name string) bool {
		if fsys == nil {
			return false
		}
		_, err := fs.Stat(fsys, name)
		return err == nil
	}
	var script []byte
	if b.Source != nil {
		script, _ = fs.ReadFile(b.Source, "source.js") // Python has none
	}

	return strings.Join(archive.Notes, "\n"), func(name string) bool {
		_, inImage := archive.Added["/app/"+name]
		isStatic := contains(b.Files, name) || contains(b.Files, "public/"+name)
		return inImage || isStatic || contains(b.Source, "source/public/"+name) || strings.Contains(string(script), `"/public/`+name+`":`)
	}
}

func TestOuterIgnoreFilesAndSecretFilesInEveryKindOfProject(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	base := imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"server": "code"}, "/server"))

	repository := files{".git/HEAD": "", ".perigeeignore": "*.csv\n/apps/web/public/drafts", "apps/.perigeeignore": "!prices.csv"}
	folder := files{
		"public/index.html":    "",
		"public/prices.csv":    "",
		"public/customers.csv": "",
		"public/drafts/a.txt":  "",
		"public/jwks.json":     `{"keys": [{"kty": "EC", "d": "` + strings.Repeat("A", 43) + `"}]}`,
	}

	for kind, project := range map[string]files{
		"page folder":    {"index.html": ""},
		"site":           {"perigee.toml": "files = 'public'"},
		"module's site":  plainSite,
		"Wrangler":       {"wrangler.toml": "assets.directory = 'public'"},
		"Hono":           {"package.json": honoPackage, "index.js": worker},
		"included files": {"index.js": fileReader, "perigee.toml": "include = ['public']"},
		"named files":    {"index.js": "import fs from 'node:fs'; export default () => fs.readdirSync('./public')", "perigee.toml": "source = 'index.js'"},
		"component":      plainSite.with(files{"a.wasm": componentPreamble}),
		"Python":         {"app.py": ""},
		"container":      {"perigee.toml": fmt.Sprintf("name = 'a'\ncontainer = {image = %q, add = 'public'}", base)},
	} {
		notes, has := packBelow(t, repository, project.with(folder))
		for name, isPacked := range map[string]bool{"prices.csv": true, "customers.csv": false, "drafts/a.txt": false, "jwks.json": false} {
			if has(name) != isPacked {
				t.Errorf("%s: %s is packed: %t", kind, name, !isPacked)
			}
		}
		for name, isNamed := range map[string]bool{"customers.csv": false, "drafts": false, "jwks.json": true, "prices.csv": false} {
			if strings.Contains(notes, name) != isNamed {
				t.Errorf("%s: a warning names %s: %t\n%s", kind, name, !isNamed, notes)
			}
		}
	}
}

func TestVercelProjectFollowsTheOuterVercelIgnore(t *testing.T) {
	inPublic := files{"api/a.js": worker, "public/index.html": "", "public/a.csv": ""}
	atTop := files{"api/a.js": worker, "index.html": "", "a.csv": "", "perigee.toml": "build = 'true'"}

	for name, c := range map[string]struct {
		project     files
		rules       string
		isPublished bool
	}{
		"public":           {inPublic, "*.csv", false},
		"its top":          {atTop, "*.csv", false},
		"a build's output": {inPublic, "*.csv\npublic", true},
		"its own file":     {inPublic.with(files{".vercelignore": ""}), "*.csv", true},
	} {
		_, has := packBelow(t, files{".git/HEAD": "", ".vercelignore": c.rules}, c.project)
		if !has("index.html") || has("a.csv") != c.isPublished {
			t.Errorf("%s: index.html is published: %t, a.csv: %t", name, has("index.html"), has("a.csv"))
		}
	}
}

func TestOuterIgnoreFilesEndAtRepositoryAndSpareListedProject(t *testing.T) {
	site := files{"index.html": "", "a.csv": ""}
	for name, c := range map[string]struct {
		outer       files
		isPublished bool
	}{
		"no repository":           {files{".perigeeignore": "*.csv"}, true},
		"above the repository":    {files{".perigeeignore": "*.csv", "apps/.git": "gitdir: elsewhere"}, true},
		"lists the project":       {files{".git/HEAD": "", ".perigeeignore": "*.csv\nweb/"}, true},
		"lists a parent":          {files{".git/HEAD": "", ".perigeeignore": "*.csv\n/apps"}, true},
		"the project's exception": {files{".git/HEAD": "", ".perigeeignore": "*.csv", "apps/web/.perigeeignore": "!a.csv"}, true},
		"another file lists it":   {files{".git/HEAD": "", ".perigeeignore": "apps", "apps/.perigeeignore": "*.csv"}, false},
		"only Git ignores it":     {files{".git/HEAD": "", ".gitignore": "web", ".perigeeignore": "*.csv"}, false},
		"Vercel's file":           {files{".git/HEAD": "", ".vercelignore": "*.csv"}, false},
	} {
		if _, has := packBelow(t, c.outer, site); !has("index.html") || has("a.csv") != c.isPublished {
			t.Errorf("%s: index.html is published: %t, a.csv: %t", name, has("index.html"), has("a.csv"))
		}
	}

	invalid := files{".git/HEAD": "", ".perigeeignore": "["}
	_, _, err := describe(filepath.Join(invalid.with(files{"web/index.html": ""}).write(t), "web"))
	if err == nil || !strings.Contains(err.Error(), ".perigeeignore:1") {
		t.Errorf("got %v, want an error that names the invalid line", err)
	}
}
