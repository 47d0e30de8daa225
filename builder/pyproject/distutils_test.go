package pyproject

import (
	"os/exec"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestOnlyProjectsThatImportDistutilsGetIt(t *testing.T) {
	need.Long(t)
	if _, err := exec.LookPath("uv"); err != nil {
		need.Tool(t, "pip3")
	}
	wheels := write(t, files{"setuptools-69.5.1-py3-none-any.whl": wheel(t, "setuptools", "69.5.1", "", "setuptools/_distutils/util.py")})
	for name, value := range map[string]string{"XDG_CACHE_HOME": t.TempDir(), "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": wheels, "UV_OFFLINE": "1", "UV_FIND_LINKS": wheels} {
		t.Setenv(name, value)
	}
	const statement = "from distutils.util import strtobool"
	for _, tt := range []struct {
		tree files
		want bool
	}{
		{files{"app.py": statement}, true},
		{files{"app.py": "try:\n    " + statement, "setup.py": statement, "lib/tool/build.py": statement}, false},
		{files{"app.py": statement, "lib/distutils/__init__.py": ""}, false},
	} {
		c, err := Collect(t.Context(), Config{Dir: write(t, tt.tree), Entry: "app.py", Engine: testEngine})
		must(t, err)
		_, got := c.Files["lib/distutils/util.py"]
		if _, hasSetuptools := c.Files["lib/setuptools/__init__.py"]; got != tt.want || hasSetuptools {
			t.Errorf("%v: distutils %t, setuptools %t", tt.tree, got, hasSetuptools)
		}
	}
}
