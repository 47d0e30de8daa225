package source

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPackageManagerFollowsLockFileOfProjectOrWorkspace(t *testing.T) {
	tools := t.TempDir()
	if err := os.WriteFile(filepath.Join(tools, "npm"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", tools)

	for name, tt := range map[string]struct {
		files map[string]string
		want  string
	}{
		"no lock file":          {map[string]string{}, "npm run build"},
		"Bun":                   {map[string]string{"app/bun.lock": ""}, "bun run build"},
		"Deno":                  {map[string]string{"app/deno.lock": ""}, "deno task build"},
		"only one is installed": {map[string]string{"app/bun.lockb": "", "app/package-lock.json": ""}, "npm run build"},
		"pnpm workspace":        {map[string]string{"pnpm-workspace.yaml": "packages: [app]", "pnpm-lock.yaml": ""}, "pnpm run build"},
		"Yarn workspace":        {map[string]string{"package.json": `{"workspaces": ["*"]}`, "yarn.lock": ""}, "yarn run build"},
		"unrelated parent":      {map[string]string{"package.json": "{}", "yarn.lock": ""}, "npm run build"},
		"named":                 {map[string]string{"package.json": "\ufeff" + `{"workspaces": ["*"], "packageManager": "yarn@4.1.0"}`, "package-lock.json": ""}, "yarn run build"},
	} {
		tt.files["app/package.json"] = "{}"
		if got := PackageManagerOf(filepath.Join(write(t, tt.files), "app")).Run("build"); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestUnresolvedImportAdvisesInstallingOnlyDeclaredPackages(t *testing.T) {
	for specifier, want := range map[string]string{
		"@shop/cart/items": "the package @shop/cart is not installed: run `pnpm install`",
		"hono/jsx":         "hono is not declared in package.json",
		"src/routes":       "If it is a path alias",
		"./absent.js":      "",
		"@/alias":          "",
		"present/absent":   "",
	} {
		dir := write(t, map[string]string{
			"app.js":         "export { default } from '" + specifier + "'",
			"package.json":   `{"dependencies": {"@shop/cart": "1", "present": "1"}}`,
			"pnpm-lock.yaml": "", "node_modules/present/index.js": "",
		})
		t.Chdir(dir)

		_, err := Bundle(dir, "app.js", Options{})
		if err == nil {
			t.Fatalf("%s was resolved", specifier)
		}
		got := err.Error()
		if !strings.Contains(got, want) || strings.Contains(got, "as external") || strings.Contains(got, "pnpm") != strings.Contains(want, "pnpm") {
			t.Errorf("%s: want %q, got %s", specifier, want, got)
		}
	}
}
