package pyproject

import (
	"os/exec"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestOnlyHandlersThatImportBoto3GetIt(t *testing.T) {
	need.Long(t)
	if _, err := exec.LookPath("uv"); err != nil {
		need.Tool(t, "pip3")
	}

	wheels := write(t, files{"boto3-1.0-py3-none-any.whl": wheel(t, "boto3", "1.0", "", "boto3/session.py")})
	for name, value := range map[string]string{"XDG_CACHE_HOME": t.TempDir(), "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": wheels, "UV_OFFLINE": "1", "UV_FIND_LINKS": wheels} {
		t.Setenv(name, value)
	}

	for _, tt := range []struct {
		tree           files
		isLambda, want bool
	}{
		{files{"app.py": "import json, boto3"}, true, true},
		{files{"app.py": "import boto3"}, false, false},
		{files{"app.py": "", "tests/test_app.py": "import boto3", "lib/tool.py": "import boto3"}, true, false},
		{files{"app.py": "import boto3", "boto3/__init__.py": ""}, true, false},
	} {
		c, err := Collect(t.Context(), Config{Dir: write(t, tt.tree), Entry: "app.py", Engine: testEngine, ProvidesBoto3: tt.isLambda})
		must(t, err)
		if _, got := c.Files["lib/boto3/session.py"]; got != tt.want {
			t.Errorf("%+v: got %t, warnings %q", tt, got, c.Warnings)
		}
	}
}
