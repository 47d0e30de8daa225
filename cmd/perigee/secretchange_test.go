package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// operatorShell runs commands without a terminal on the first node of a cluster.
type operatorShell struct{ *commandCluster }

func newOperatorShell(t *testing.T, nodes int, codeDir string) operatorShell {
	t.Setenv(homeEnvVar, t.TempDir())
	t.Setenv(yesEnvVar, "")
	return operatorShell{newCommandCluster(t, nodes, codeDir)}
}

// expect runs a command and checks its exit status and its output. A pattern that starts with ! must not match.
func (s operatorShell) expect(code int, line, input string, patterns ...string) string {
	s.t.Helper()
	var stdout, stderr strings.Builder
	got := run(s.t.Context(), append(strings.Fields(line), "--config", s.configs[0]), strings.NewReader(input), &stdout, &stderr)
	output := stderr.String() + stdout.String()
	if got != code {
		s.t.Fatalf("%s: exit %d, want %d:\n%s", line, got, code, output)
	}
	for _, pattern := range patterns {
		if text, negated := strings.CutPrefix(pattern, "!"); regexp.MustCompile(text).MatchString(output) == negated {
			s.t.Fatalf("%s: want %s in:\n%s", line, pattern, output)
		}
	}
	return output
}

// project writes a function whose module is pickyHandler.
func (s operatorShell) project(name string, lines ...string) string {
	dir := s.t.TempDir()
	write(s.t, filepath.Join(dir, "perigee.toml"), fmt.Sprintf("name = %q\nwasm = 'f.wasm'\n%s", name, strings.Join(lines, "\n")))
	write(s.t, filepath.Join(dir, "f.wasm"), pickyHandler())
	return dir
}

// wantSecret does not retry, because the command has waited for the replicas.
func (s operatorShell) wantSecret(function, value string) {
	s.t.Helper()
	for _, m := range s.Members() {
		if status, body := s.get(m, function, "/", ""); !strings.Contains(body, "KEY="+value) {
			s.t.Fatalf("%s on %s: %d %.200q, want the value %s", function, m.ID(), status, body, value)
		}
	}
}

// The guests below respond with their environment, and crash if it is longer than maxEnvironment.
const (
	maxEnvironment                   = 2000
	environmentSize, environmentText = 4, 4096 // addresses
)

// addEnvironmentCheck adds a function that reads the environment. It must follow the module's other imports.
func addEnvironmentCheck(m *wasmtest.Module) (call any) {
	const greater, cond, unreachable, end, drop, load, pointers = 0x4b, "\x04\x40", 0x00, 0x0b, 0x1a, 0x28, 64
	c := wasmtest.Const
	size, get := m.Import("wasi_snapshot_preview1", "environ_sizes_get", "ii:i"), m.Import("wasi_snapshot_preview1", "environ_get", "ii:i")
	m.Memory(1, 0)
	return wasmtest.Call(m.Func(":", 0,
		c(0), c(environmentSize), wasmtest.Call(size), drop,
		c(environmentSize), load, 2, 0, c(maxEnvironment), greater, cond, unreachable, end,
		c(pointers), c(environmentText), wasmtest.Call(get), drop))
}

func pickyHandler() string {
	const load = 0x28
	c := wasmtest.Const
	var m wasmtest.Module
	write := m.Import("http_handler", "write_body", "iii:")
	check := addEnvironmentCheck(&m)
	m.Export("handle_request", 0, m.Func(":I", 0, check, c(1), c(environmentText), c(environmentSize), load, 2, 0, wasmtest.Call(write), wasmtest.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return string(m.Bytes())
}

func pickyCGI() string {
	const store, drop, header = 0x36, 0x1a, "Content-Type: text/plain\n\n"
	c := wasmtest.Const
	var m wasmtest.Module
	write := m.Import("wasi_snapshot_preview1", "fd_write", "iiii:i")
	check := addEnvironmentCheck(&m)
	m.Data(environmentText-len(header), header)
	m.Export("_start", 0, m.Func(":", 0, check,
		c(0), c(environmentText-len(header)), store, 2, 0, c(4), c(maxEnvironment), store, 2, 0, // one iovec
		c(1), c(0), c(1), c(8), wasmtest.Call(write), drop))
	return string(m.Bytes())
}

const (
	pickyScript = `const key = process.env.KEY;
if (key.length > 9) throw new Error("bad key " + key);
export default { fetch: () => new Response("KEY=" + key) };`

	pickyPython = `import os
KEY: str = os.environ["KEY"]
if len(KEY) > 9:
    raise ValueError("bad key")

def app(environ: dict, start_response) -> list[bytes]:
    start_response("200 OK", [])
    return [b"KEY=" + KEY.encode()]
`
)

func TestChangedSecretIsCheckedInEveryRuntime(t *testing.T) {
	runtimes := []struct{ name, covers, file, code, manifest string }{
		{"handler", "wasmExecutor ABIHTTPWasm", "f.wasm", pickyHandler(), "wasm = 'f.wasm'"},
		{"cgi", "ABICGI", "f.wasm", pickyCGI(), "wasm = 'f.wasm'"},
		{"javascript", "ABIComponent JavaScript", "app.js", pickyScript, "source = 'app.js'"},
		{"single", "", "app.js", pickyScript, "source = 'app.js'\nisolation = 'single'"},
		{"python", "Python", "app.py", pickyPython, "source = 'app.py'"},
	}
	covered := []string{"containerExecutor", "v8Executor"} // by testTriedSecrets and testV8TriedSecrets in package process
	for _, tt := range runtimes {
		covered = append(covered, strings.Fields(tt.covers)...)
	}
	for _, name := range declaredRuntimes(t) {
		if !slices.Contains(covered, name) {
			t.Errorf("no row covers %s", name)
		}
	}

	for _, tt := range runtimes {
		t.Run(tt.name, func(t *testing.T) {
			codeDir, failsAtStartup := t.TempDir(), tt.file != "f.wasm"
			if failsAtStartup {
				codeDir = enginetest.CodeDir(t)
			}
			if tt.file == "app.py" {
				enginetest.Python(t)
			}
			s, dir, typo := newOperatorShell(t, 1, codeDir), t.TempDir(), strings.Repeat("x", maxEnvironment)
			write(t, filepath.Join(dir, "perigee.toml"), "name = 'pay'\nsecrets = ['KEY']\n"+tt.manifest)
			write(t, filepath.Join(dir, tt.file), tt.code)
			s.expect(0, "secret set pay KEY --dir "+dir, "old")
			s.expect(0, "deploy "+dir, "")

			s.expect(1, "secret set pay KEY", typo, "bad key|the probe failed", "the old value remains")
			s.wantSecret("pay", "old")

			if failsAtStartup {
				s.expect(0, "secret set pay KEY --force", typo, "on fra-1: pay does not start with it")
				s.expect(0, "status --json", "", "secret_failing", "!bad key")
			} else {
				s.expect(0, "secret set pay KEY --force", typo, "!starting an instance")
			}

			s.expect(0, "secret set pay KEY", "new", "!warning")
			s.wantSecret("pay", "new")
			s.expect(0, "status --json", "", "!secret_failing")
		})
	}
}

// declaredRuntimes finds the executors, guest interfaces and languages in the source, because no package exports a list.
func declaredRuntimes(t *testing.T) (names []string) {
	for dir, pattern := range map[string]string{
		"node/worker":         `(\w+Executor)\) Reload\(`,
		"runtime":             `\t(ABI\w+) += "`,
		"runtime/lang/engine": `Language: +"(\w+)"`,
	} {
		files, _ := filepath.Glob(filepath.Join("../..", dir, "*.go")) // the pattern is valid
		before := len(names)
		for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
				names = append(names, string(match[1]))
			}
		}
		if len(names) == before {
			t.Fatalf("nothing in %s matches %s", dir, pattern)
		}
	}
	return names
}

func TestSecretCommandsSayWhereAChangeIsNotInUse(t *testing.T) {
	s, typo := newOperatorShell(t, 3, t.TempDir()), strings.Repeat("x", maxEnvironment)
	dir := s.project("pay", "secrets = ['KEY', 'OTHER']", "placement.warm = {fra = 1, ams = 1, lon = 1}")
	s.expect(0, "secret import pay - --dir "+dir, "KEY=old\nOTHER=1")
	s.expect(0, "deploy --rollout all "+dir, "")
	s.expect(1, "secret import pay -", "KEY="+typo, "the old value remains")
	s.expect(0, "secret import pay -", "KEY=new", "!warning")
	s.wantSecret("pay", "new")

	s.expect(0, "secret import pay - --all-previews --dir "+dir, "KEY=old\nOTHER=1")
	s.expect(0, "deploy "+dir+" --preview cart", "")
	s.expect(1, "secret set pay KEY --all-previews --dir "+dir, typo, "pay-preview-cart.*the probe failed")
	s.expect(0, "secret set pay KEY --all-previews --dir "+dir, "new", "!warning")

	s.expect(0, "secret set pay NEXT --dir "+s.project("pay", "secrets = ['NEXT']"), "1", "with its next deploy", "!warning")
	s.expect(0, "secret rm pay OTHER", "")
	s.expect(0, "secret set pay KEY --force", "rotated", "on ams-1: pay cannot be loaded without a value for OTHER")
	s.expect(0, "secret set pay OTHER", "2", "!warning")
	s.wantSecret("pay", "rotated")

	s.SetPartitioned("lon", true)
	defer s.SetPartitioned("lon", false)
	s.expect(0, "secret set pay KEY --force --timeout 1ms", "last", "on lon-1: it does not respond")
}

func TestRollbackIsCheckedWithChangedSecrets(t *testing.T) {
	s, dir := newOperatorShell(t, 1, enginetest.CodeDir(t)), t.TempDir()
	write(t, filepath.Join(dir, "perigee.toml"), "name = 'pay'\nsecrets = ['KEY']\nsource = 'app.js'")
	write(t, filepath.Join(dir, "app.js"), pickyScript)
	s.expect(0, "secret set pay KEY --dir "+dir, "old")
	s.expect(0, "deploy "+dir, "")
	s.expect(1, "secret set pay KEY", "another-format", `bad key \[secret KEY\]`, "!another-format")

	s.expect(0, "deploy --rollout all "+s.project("pay", "secrets = ['KEY']"), "")
	s.expect(0, "secret set pay KEY", "another-format")
	s.expect(1, "rollback pay", "", "nothing was changed.*does not start with the current secrets", "!another-format")
	s.wantSecret("pay", "another-format")

	s.expect(0, "secret set pay KEY --force", "old")
	s.expect(0, "rollback pay", "")
	s.wantSecret("pay", "old")
}
