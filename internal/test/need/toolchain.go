package need

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// toolchains holds a probe for each optional toolchain: a shell command that uses the toolchain without any of
// Perigee's code. Finding a program on PATH is not enough, because it may lack its WebAssembly target, its linker or
// its libraries, or be a version manager's shim with nothing behind it.
var toolchains = map[string]struct{ description, probe string }{
	"rust": {"cargo with the wasm32-wasip2 target", "cargo --version && rustc --target wasm32-wasip2 probe.rs && rustc probe.rs"},
	"c":    {"clang with wasi-libc and lld", "clang --target=wasm32-wasi -o probe.wasm probe.c && cc -o probe probe.c"},
	"node": {"Node.js 26 or later with npm", "npm --version && node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'"},
	"java": {"Maven and a JDK", "mvn --version && javac --version"},

	"componentize-py": {"componentize-py", "componentize-py --version"},
	"seaweedfs":       {"SeaweedFS", "weed version"},
	"wasm-tools":      {"wasm-tools", "wasm-tools --version"},
}

var toolchainCheckSources = map[string]string{
	"probe.rs": "fn main() {}\n",
	"probe.c":  "#include <stdio.h>\nint main(void) { return puts(\"\"); }\n",
}

// Toolchain skips the test unless each named toolchain is completely installed.
func Toolchain(t testing.TB, names ...string) {
	t.Helper()
	dir := t.TempDir()
	for file, text := range toolchainCheckSources {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range names {
		toolchain, ok := toolchains[name]
		if !ok {
			t.Fatalf("unknown toolchain %q", name)
		}
		cmd := exec.CommandContext(t.Context(), "sh", "-c", toolchain.probe)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Logf("%s: %v\n%s", toolchain.probe, err, out)
			t.Skipf("needs %s: run `make toolchains test-all`", toolchain.description)
		}
	}
}
