package project

import (
	"fmt"
	"strings"
	"testing"
)

func TestProcfileReleaseBecomesTheReleaseCommand(t *testing.T) {
	for _, c := range []struct{ procfile, manifest, want string }{
		{"release: python manage.py migrate\r\n", "", "release=python manage.py migrate."},
		{"release: python manage.py migrate", `release = "flask db upgrade"`, "release=flask db upgrade."},
		{"release: ./migrate.sh $URL", `release = ""`, "release=."},
		{"release: ./migrate.sh $URL", "", "release in the Procfile: '$' needs a shell"},
		{"web: bin/app\nrelease: bin/app migrate 'a b'", `wasm = "f.wasm"`, "release=migrate 'a b'."},
		{"web: bin/app\nrelease: bin/migrate up", `wasm = "f.wasm"`, "is not a subcommand of the program"},
	} {
		p, err := Load(files{"Procfile": c.procfile, "perigee.toml": "name = \"shop\"\n" + c.manifest, "app.py": ""}.write(t), Options{})
		got := fmt.Sprint(err)
		if err == nil {
			got = "release=" + p.Manifest.Release + "."
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q with %q: got %s", c.procfile, c.manifest, got)
		}
	}
}
