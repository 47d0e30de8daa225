package pyproject

import (
	"archive/zip"
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// files maps paths to contents. The content "-> target" makes a symbolic link.
type files map[string]string

const site = ".venv/lib/python3.14/site-packages/"

var testEngine = Engine{Python: "3.14", Pydantic: "2.14.4", PydanticCore: "2.50.5", NativePackages: []string{"pydantic_core"}}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, tree files) string {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	for name, content := range tree {
		file := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(file), 0o755))
		if target, ok := strings.CutPrefix(content, "-> "); ok {
			must(t, os.Symlink(target, file))
		} else {
			must(t, os.WriteFile(file, []byte(strings.ReplaceAll(content, "$DIR", dir)), 0o644))
		}
	}
	return dir
}

func wheel(t *testing.T, name, version, metadata string, emptyFiles ...string) string {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	info := name + "-" + version + ".dist-info/"
	for file, content := range (files{
		name + "/__init__.py": version,
		info + "METADATA":     fmt.Sprintf("Metadata-Version: 2.1\nName: %s\nVersion: %s\n%s\n", name, version, metadata),
		info + "WHEEL":        "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
		info + "RECORD":       "",
	}) {
		f, err := w.Create(file)
		must(t, err)
		fmt.Fprint(f, content)
	}
	for _, file := range emptyFiles {
		_, err := w.Create(file)
		must(t, err)
	}
	must(t, w.Close())
	return b.String()
}

func TestBundleGetsProjectCodeAndDataButNoCredentials(t *testing.T) {
	der, err := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	must(t, err)
	key := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	for _, c := range []struct {
		name                   string
		tree                   files
		include, want, warning string
	}{
		{name: "data and modules that nothing imports", want: "posts/a.md shop.ini site_settings.py",
			tree: files{"shop.ini": "", "posts/a.md": "", "site_settings.py": "", "__pycache__/a.pyc": ""}},
		{name: "gitignore", want: "A.LOG lib/x.py static/x.log sub/keep.log", warning: "a.b.log, local.py",
			tree: files{".gitignore": "\ufeff*.log\r\nlib/\r\n/local.py\r\n", "a.b.log": "", "A.LOG": "", "local.py": "", "lib/x.py": "", "static/x.log": "", "sub/.gitignore": "!keep.log", "sub/keep.log": ""}},
		{name: "overrides", include: "data/a/b.db", want: "data/a/b.db local.py", warning: "data/other",
			tree: files{".gitignore": "local.py\ndata", ".perigeeignore": "!local.py\ntests/", "local.py": "", "tests/a.py": "", "data/a/b.db": "", "data/other": ""}},
		{name: "credentials cannot be included", include: ".env key.pem", want: "README.md", warning: ".ENV.prod, .env, account.json, alias, key.der, key.pem",
			tree: files{
				".perigeeignore": "!.env\n!.git", ".env": "", ".ENV.prod": "", "alias": "-> .env", "key.pem": key, "key.der": string(der), "account.json": fmt.Sprintf("%q", key),
				".git/config": "", "n/bundles/a": "", "n/genesis.rec": "", "py/pyvenv.cfg": "", "README.md": "-----BEGIN PRIVATE KEY-----\n...",
			}},
		{name: "examples and test keys need no warning", warning: "credentials): lib/z/key.pem;",
			tree: files{".env.example": "A=", "lib/z/tests/key.pem": key, "lib/z/key.pem": key}},
		{name: "backups cannot be included", include: "ls", want: "notes.backup", warning: "backup of Perigee data): alias, ls",
			tree: files{"ls": "PGBAK\x00\x00\x01", "alias": "-> ls", "notes.backup": "text"}},
		{name: "links", want: "a/x b/x", warning: "a/loop, b/loop, broken, outside",
			tree: files{"a/x": "", "b": "-> a", "a/loop": "-> ..", "broken": "-> none", "outside": "-> .."}},
		{name: "virtual environment", want: "lib/a/data/x lib/a_b-1.dist-info/METADATA", warning: "fallback: a._fast",
			tree: files{
				"requirements.txt": "A.b>=1\ncolorama; os_name=='nt'", ".perigeeignore": "*.txt\ndata/\nlib/a/big", ".venv/pyvenv.cfg": "",
				site + "a/data/x": "", site + "a/big": "", site + "a/_fast.abi3.so": "", site + "pip/a.py": "", site + "a_b-1.dist-info/METADATA": "",
			}},
		{name: "own metadata", want: "lib/my_shop-1.2.dist-info/METADATA pyproject.toml",
			tree: files{pyprojectFile: "[tool.poetry]\nname = 'My-Shop'\nversion = '1.2'"}},
		{name: "own metadata is installed", want: "lib/shop-1.dist-info/METADATA pyproject.toml",
			tree: files{pyprojectFile: "[project]\nname = 'shop'\nversion = '2'", "lib/shop-1.dist-info/METADATA": ""}},
		{name: "dynamic version", want: "pyproject.toml",
			tree: files{pyprojectFile: "[project]\nname = 'shop'\ndynamic = ['version']"}},
		{name: "instance folder", want: "factory.py instance/.keep", warning: "instance",
			tree: files{"factory.py": "os.makedirs(app.instance_path, exist_ok=True)", ".gitignore": "instance/", "instance/config.py": ""}},
		{name: "wheel", want: "lib/a-1.dist-info/METADATA lib/a/__init__.py requirements.txt", warning: "not in lib: b",
			tree: files{"lib/a.whl": wheel(t, "a", "1", ""), "requirements.txt": "a\nb"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.tree["app.py"] = ""
			got, err := Collect(t.Context(), Config{Dir: write(t, c.tree), Entry: "app.py", Include: strings.Fields(c.include), Engine: testEngine})
			must(t, err)
			delete(got.Files, "app.py")
			if names := strings.Join(slices.Sorted(maps.Keys(got.Files)), " "); names != c.want {
				t.Errorf("files = %s, want %s", names, c.want)
			}
			if text := strings.Join(got.Warnings, "\n"); !strings.Contains(text, c.warning) || (c.warning == "" && text != "") {
				t.Errorf("warnings = %q, want %q", text, c.warning)
			}
		})
	}
}

func TestBundleIncludesEditableDependencyFromSiblingDirectory(t *testing.T) {
	root := write(t, files{
		".git/HEAD": "", ".gitignore": "*.dump", "shared/util.py": "", "shared/.env": "",
		"api/app.py": "", "api/db.dump": "", "api/.venv/pyvenv.cfg": "", "api/" + site + "shared.pth": "$DIR/shared\n",
	})
	got, err := Collect(t.Context(), Config{Dir: filepath.Join(root, "api"), Entry: "app.py"})
	must(t, err)
	want := []string{got.Path[len(got.Path)-1] + "/util.py", "app.py"}
	if names := slices.Sorted(maps.Keys(got.Files)); !slices.Equal(names, want) {
		t.Errorf("files = %v, want %v", names, want)
	}
}

func TestUnrelatedFilesInHomeDirectoryAreNotPacked(t *testing.T) {
	home := write(t, files{"app.py": "", "helper.py": "", "taxes/2026.pdf": ""})
	t.Setenv("HOME", home)
	got, err := Collect(t.Context(), Config{Dir: home, Entry: "app.py"})
	must(t, err)
	if len(got.Files) != 2 || got.Omitted["taxes"] != reasonHomeOrTempDir {
		t.Errorf("got %+v", got)
	}
}

func TestDetectFindsAppInCommonLayouts(t *testing.T) {
	for want, tree := range map[string]files{
		"site1.wsgi: in .":          {"manage.py": "", "site1/__init__.py": "", "site1/wsgi.py": "", "site1/asgi.py": ""},
		"shop.app: in src":          {pyprojectFile: "", "src/shop/__init__.py": "", "src/shop/app.py": ""},
		"blog: in .":                {pyprojectFile: "", "blog/__init__.py": "def create_app():", "conftest.py": "app = create_app()"},
		"app: in .":                 {pyprojectFile: "", "app/__init__.py": "def create_app():", "app/main.py": "from app import db\nmain = Blueprint()"},
		"blog.wsgi: in .":           {pyprojectFile: "", "blog/__init__.py": "def create_app(mode):", "blog/wsgi.py": "app = create_app('prod')"},
		"run: in .":                 {pyprojectFile: "", "blog/__init__.py": "def create_app(mode):", "run.py": "app = create_app('prod')", "cli.py": "app = Typer()"},
		"main: in app":              {pyprojectFile: "", "app/main.py": "import routes"},
		"app.main: in .":            {pyprojectFile: "", "app/main.py": "from app.routes import router"},
		"api.index: in .":           {pyprojectFile: "", "api/index.py": "from . import routes"},
		"shop:create('prod') in .":  {"Procfile": `web: gunicorn -b 0.0.0.0:80 "shop:create('prod')"`, "shop/__init__.py": "", "app.py": ""},
		"web:make_service() in src": {"Dockerfile": `CMD ["uvicorn", "--factory", "web:make_service"]`, "src/web.py": ""},
	} {
		dir := write(t, tree)
		file, attribute := Detect(dir, strings.TrimPrefix(tree["Procfile"], "web: "))
		c, err := Collect(t.Context(), Config{Dir: dir, Entry: file})
		must(t, err)
		if got := fmt.Sprintf("%s:%s in %s", c.Module, attribute, c.Path[0]); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if root := Root(filepath.Dir(filepath.Join(dir, file))); IsProject(dir) && root != dir {
			t.Errorf("Root of %s = %s", file, root)
		}
	}
}

func TestNoEntryFileIsGuessedIfTwoFilesDefineAnApp(t *testing.T) {
	dir := write(t, files{pyprojectFile: "", "admin.py": "app = Flask(__name__)", "shop.py": "app = Flask(__name__)"})
	if file, _ := Detect(dir, ""); file != "" {
		t.Errorf("detected %s", file)
	}
}

func TestUnsupportedPydanticVersionIsRejected(t *testing.T) {
	for core, supported := range map[string]bool{"2.50.0": true, "2.50.5": true, "2.50.10": false, "2.33.2": false, "2.50.0b1": false} {
		dir := write(t, files{"app.py": "", "lib/pydantic_core-" + core + ".dist-info/METADATA": ""})
		_, err := Collect(t.Context(), Config{Dir: dir, Entry: "app.py", Engine: testEngine})
		if supported != (err == nil) || (err != nil && !strings.Contains(err.Error(), "pydantic==2.14.4")) {
			t.Errorf("core %s: %v", core, err)
		}
	}
}

// TestInstallsDependenciesOnceFromLocalWheels runs the real installer on wheels in a local directory.
func TestInstallsDependenciesOnceFromLocalWheels(t *testing.T) {
	need.Long(t)
	if _, err := exec.LookPath("uv"); err != nil {
		need.Tool(t, "pip3")
	}
	wheels := write(t, files{
		"pydantic-2.14.3-py3-none-any.whl":      wheel(t, "pydantic", "2.14.3", "Requires-Dist: pydantic-core==2.50.5"),
		"pydantic-2.14.4-py3-none-any.whl":      wheel(t, "pydantic", "2.14.4", "Requires-Dist: pydantic-core==2.50.5"),
		"pydantic-2.99.0-py3-none-any.whl":      wheel(t, "pydantic", "2.99.0", "Requires-Dist: pydantic-core==2.99.0"),
		"pydantic_core-2.50.5-py3-none-any.whl": wheel(t, "pydantic_core", "2.50.5", ""),
		"pydantic_core-2.99.0-py3-none-any.whl": wheel(t, "pydantic_core", "2.99.0", ""),
	})
	for name, value := range map[string]string{"XDG_CACHE_HOME": t.TempDir(), "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": wheels, "UV_OFFLINE": "1", "UV_FIND_LINKS": wheels} {
		t.Setenv(name, value)
	}
	for want, tree := range map[string]files{
		"2.14.4": {requirementsFile: "-r base.txt\r\n", "base.txt": "pydantic"},
		"2.14.3": {pyprojectFile: "[project]\nname = 'a'\nversion = '1'\ndependencies = ['pydantic']", "uv.lock": "[[package]]\nname = 'pydantic'\nversion = '2.14.3'"},
	} {
		tree["app.py"] = ""
		var progress strings.Builder
		config := Config{Dir: write(t, tree), Entry: "app.py", Engine: testEngine, Progress: &progress}
		for range 2 {
			c, err := Collect(t.Context(), config)
			must(t, err)
			if got := string(c.Files["lib/pydantic/__init__.py"]); got != want {
				t.Errorf("installed version %q, want %s", got, want)
			}
		}
		if n := strings.Count(progress.String(), "installing"); n != 1 {
			t.Errorf("installed %d times, want once", n)
		}
	}
}

func TestDependenciesAreSelectedForTheEnginesVersionOfPython(t *testing.T) {
	need.Long(t)
	if _, err := exec.LookPath("uv"); err != nil {
		need.Tool(t, "pip3")
	}
	wheels := write(t, files{
		"shop-1-py3-none-any.whl":     wheel(t, "shop", "1", "Requires-Dist: backport; python_version == '3.14'\nRequires-Dist: missing; python_version != '3.14'"),
		"backport-1-py3-none-any.whl": wheel(t, "backport", "1", ""),
	})
	for name, value := range map[string]string{"XDG_CACHE_HOME": t.TempDir(), "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": wheels, "UV_OFFLINE": "1", "UV_FIND_LINKS": wheels} {
		t.Setenv(name, value)
	}

	c, err := Collect(t.Context(), Config{Dir: write(t, files{"app.py": "", requirementsFile: "shop"}), Entry: "app.py", Engine: testEngine})
	must(t, err)
	if c.Files["lib/backport/__init__.py"] == nil {
		t.Error("the bundle lacks a dependency that the engine's version needs")
	}
}
