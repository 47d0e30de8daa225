package project

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"
)

func TestCloudflareConfigIsRefusedUnlessAnotherFileReplacesIt(t *testing.T) {
	const message = "cloudflare.config.ts is not supported"
	worker := func(others files) files {
		maps.Copy(others, files{"package.json": "{}", "cloudflare.config.ts": "", "src/index.ts": "export default { fetch() {} }"})
		return others
	}

	dir := worker(files{}).write(t)
	for _, path := range []string{dir, filepath.Join(dir, "src", "index.ts")} {
		if _, err := Load(path, Options{Compatibility: "0.8"}); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("%s: got %v, want %s", path, err, message)
		}
	}

	expectPacked(t, worker(files{"perigee.toml": "compatibility = '0.7'"}), message)
	expectPacked(t, worker(files{"perigee.toml": "source = 'src/index.ts'"}), "!"+message)
	expectPacked(t, worker(files{"wrangler.jsonc": `{"name": "shop", "main": "src/index.ts"}`}), "!"+message)
}
