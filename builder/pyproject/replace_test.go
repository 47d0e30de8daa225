package pyproject

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// outcome collects a project, and returns its error or else its warnings.
func outcome(t *testing.T, tree files) string {
	tree["app.py"] += ""
	c, err := Collect(t.Context(), Config{Dir: write(t, tree), Entry: "app.py", Engine: testEngine})
	if err != nil {
		return "error: " + err.Error()
	}
	return strings.Join(c.Warnings, "\n")
}

func TestUseOfPsycopg2OutsideDjangoIsRefusedNamingTheFile(t *testing.T) {
	for _, tt := range []struct{ file, text, want string }{
		{"shop/views.py", "def f():\n    from psycopg2.errors import UniqueViolation", "error: shop/views.py imports psycopg2"},
		{"lib/extra/fields.py", "import psycopg2.extras", "error: lib/extra/fields.py imports psycopg2"},
		{"lib/extra/fields.py", "try:\n    import psycopg2", ""},
		{"lib/django/db/base.py", "import psycopg2", ""},
		{"shop/compat.py", "try:\n    import psycopg\nexcept ImportError:\n    import psycopg2", ""},
		{"shop/tests/helpers.py", "import psycopg2", ""},
	} {
		got := outcome(t, files{tt.file: tt.text, "lib/psycopg2_binary-2.9.dist-info/METADATA": "", "lib/psycopg-3.3.dist-info/METADATA": "", "lib/psycopg2/_psycopg.so": ""})
		if !strings.HasPrefix(got, tt.want) || (tt.want == "" && got != "") {
			t.Errorf("%s with %q: got %q, want %q", tt.file, tt.text, got, tt.want)
		}
	}
}

func TestWarningsNameUnsupportedPackagesAndOtherPythonVersions(t *testing.T) {
	for _, tt := range []struct{ file, text, want string }{
		{"lib/PIL/_imaging.so", "", "Pillow is not supported"},
		{"lib/numpy/_core/_umath.so", "", "NumPy is not supported"},
		{"lib/numpy/_core/_umath.so", "", "[container]"},
		{"lib/lxml/etree.so", "", "[container]"},
		{"lib/asyncpg/protocol/protocol.so", "", "asyncpg is not supported"},
		{"runtime.txt", "python-3.10.2\n", "runtime.txt asks for Python 3.10, but"},
		{".python-version", "# pinned\n3.12\n", ".python-version asks for Python 3.12"},
		{".python-version", "3.14.2", ""},
		{"app.yaml", "runtime: python312", "app.yaml asks for Python 3.12"},
		{pyprojectFile, "[project]\nrequires-python = '>=3.10,<3.13'", "asks for Python >=3.10,<3.13"},
		{pyprojectFile, "[tool.poetry.dependencies]\npython = '^3.9'", ""},
	} {
		if got := outcome(t, files{tt.file: tt.text}); !strings.Contains(got, tt.want) || (tt.want == "" && got != "") {
			t.Errorf("%s with %q: got %q, want %q", tt.file, tt.text, got, tt.want)
		}
	}
}

func TestVersionRangeAdmitsEngineSeries(t *testing.T) {
	for versions, want := range map[string]bool{
		">=3.9": true, ">=3": true, ">=3.14.1": true, ">=3.15": false, "<4": true, "<3.14": false, "<3.14.0": false, "<3.14.2": true, "<=3.13": false,
		"~=3.11": true, "~=3.11.2": false, "==3.12.*": false, "==3.*": true, "!=3.14.*": false, "!=3.14.1": true,
		"~3.12": false, "3.12": false, "*": true, "~3.12 || ~3.14": true, ">=3.9 <3.12": false,
	} {
		if got := admitsSeries(versions, "3.14"); got != want {
			t.Errorf("%s: got %t", versions, got)
		}
	}
}

func TestWorkspaceMemberUsesLockFileOfWorkspace(t *testing.T) {
	const member = "[project]\ndependencies = ['six']"
	root := write(t, files{
		pyprojectFile: "[tool.uv.workspace]\nmembers = ['apps/*']\nexclude = ['apps/old']", "uv.lock": "[[package]]\nname = 'six'\nversion = '1.15.0'",
		"apps/api/" + pyprojectFile: member, "apps/old/" + pyprojectFile: member, "other/" + pyprojectFile: member,
	})
	for dir, want := range map[string]string{"apps/api": "[six==1.15.0]", "apps/old": "[]", "other": "[]"} {
		r, err := readRequirements(filepath.Join(root, dir))
		must(t, err)
		if got := fmt.Sprint(r.lockedVersions); got != want {
			t.Errorf("%s: locked %s, want %s", dir, got, want)
		}
	}
}

// TestPsycopg2AndPinnedPydanticAreReplacedWithoutBeingInstalled runs the real installer, which has no wheels for them.
func TestPsycopg2AndPinnedPydanticAreReplacedWithoutBeingInstalled(t *testing.T) {
	need.Long(t)
	if _, err := exec.LookPath("uv"); err != nil {
		need.Tool(t, "pip3")
	}
	wheels := write(t, files{
		"django-6.0-py3-none-any.whl":           wheel(t, "django", "6.0", ""),
		"psycopg-3.3.0-py3-none-any.whl":        wheel(t, "psycopg", "3.3.0", ""),
		"pydantic-2.14.4-py3-none-any.whl":      wheel(t, "pydantic", "2.14.4", "Requires-Dist: pydantic-core==2.50.5"),
		"pydantic-2.99.0-py3-none-any.whl":      wheel(t, "pydantic", "2.99.0", "Requires-Dist: pydantic-core==2.99.0"),
		"pydantic_core-2.50.5-py3-none-any.whl": wheel(t, "pydantic_core", "2.50.5", ""),
		"pydantic_core-2.99.0-py3-none-any.whl": wheel(t, "pydantic_core", "2.99.0", ""),
	})
	for name, value := range map[string]string{"XDG_CACHE_HOME": t.TempDir(), "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": wheels, "UV_OFFLINE": "1", "UV_FIND_LINKS": wheels} {
		t.Setenv(name, value)
	}
	config := Config{Entry: "app.py", Engine: testEngine, Dir: write(t, files{
		"app.py": "", requirementsFile: "-r base.txt\npydantic==2.9.0\npydantic_core==2.23.0", "base.txt": "Django\npsycopg2-binary \\\n  ==2.9.9",
	})}
	if _, err := Collect(t.Context(), config); err == nil || !strings.Contains(err.Error(), "engine_pydantic = true") {
		t.Errorf("without the key: %v", err)
	}
	config.EnginePydantic = true
	c, err := Collect(t.Context(), config)
	must(t, err)
	got := fmt.Sprintf("%s %s %s", c.Files["lib/psycopg/__init__.py"], c.Files["lib/pydantic/__init__.py"], c.Files["lib/pydantic_core/__init__.py"])
	if got != "3.3.0 2.14.4 2.50.5" || c.Files["lib/pydantic-2.99.0.dist-info/METADATA"] != nil || !strings.Contains(fmt.Sprint(c.Warnings), "Django gets psycopg 3") {
		t.Errorf("versions %q, warnings %q", got, c.Warnings)
	}
}
