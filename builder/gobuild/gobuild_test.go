package gobuild

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// TestSampleProjectsRunOnCluster in package project builds and runs whole programs.

func TestStandardLibraryPatchesApplyToInstalledGoVersion(t *testing.T) {
	b := &builder{tempDir: t.TempDir(), overlay: map[string][]byte{}}
	if err := b.findToolchain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := b.addStdlibHooks(); err != nil {
		t.Errorf("update hooks for %s: %v", b.goVersion, err)
	}
	if err := b.addHook(afterFuncHook); err != nil {
		t.Errorf("update afterFuncHook for %s: %v", b.goVersion, err)
	}
	if !b.reseedGenerators() {
		t.Errorf("update generatorPatches for %s", b.goVersion)
	}
	b.markLogTimestamps()
	for _, name := range loggerFiles {
		if b.overlay[filepath.Join(b.goroot, "src", name)] == nil {
			t.Errorf("%s of %s does not read the clock: update loggerFiles", name, b.goVersion)
		}
	}
}

func TestPatchingStandardLibraryFailsIfTargetFunctionIsMissing(t *testing.T) {
	b := &builder{goroot: "/go", overlay: map[string][]byte{"/go/src/net/dial.go": []byte("package net")}}
	if err := b.addStdlibHooks(); err == nil || !strings.Contains(err.Error(), "does not declare DialContext") {
		t.Errorf("got %v", err)
	}
}

func TestGoModuleBuiltWithoutHTTPAdapterIsDetected(t *testing.T) {
	module := func(symbols, ldflags string) []byte {
		return []byte(symbols + buildInfoStart + "path\texample.com/cmd/web\nbuild\t-ldflags=\"" + ldflags + "\"\nbuild\t-tags=prod\n" + buildInfoEnd)
	}
	for symbols, want := range map[string]bool{
		httpServeSymbol: true, lambdaImportPath + ".Start": true, "main.main": false,
		httpServeSymbol + " handle_request": false, httpServeSymbol + " net/http/cgi.Serve": false,
	} {
		if config, got := DetectMissingAdapter(module(symbols, "-s")); got != want || (got && config.Package != "example.com/cmd/web") {
			t.Errorf("%s: got %+v, %t", symbols, config, got)
		}
	}
	for ldflags, kept := range map[string]bool{"-s -w -X main.v=1": true, "-X 'main.v=a b'": true, "-s -o other": false} {
		config, _ := DetectMissingAdapter(module(httpServeSymbol, ldflags))
		if slices.Contains(config.Flags, "-ldflags="+ldflags) != kept || !slices.Contains(config.Flags, "-tags=prod") {
			t.Errorf("%s: got %q", ldflags, config.Flags)
		}
	}
}

func TestLambdaEventFormatIsInferredFromGoSource(t *testing.T) {
	for source, want := range map[string]string{
		"r events.APIGatewayProxyRequest": "1.0", "httpadapter.New(mux)": "1.0", "httpadapter.NewV2(mux)": "2.0",
		"r events.LambdaFunctionURLRequest": "2.0", "r events.ALBTargetGroupRequest": "alb", "e events.SQSEvent": "off", "e json.RawMessage": "2.0",
	} {
		if got := inferLambdaHTTPFormat([]byte(source)); got != want {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func TestSearchForMainFunctionSkipsFilesExcludedFromBuild(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"gen.go": "//go:build ignore\nfunc main() {}", "routes.go": "", "server.go": "func main() {}"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got := FindMain(dir); !slices.Equal(got, []string{"server.go"}) {
		t.Errorf("got %v", got)
	}
}

func TestOnlyPackagesThatUseCgoOnLinuxAreReported(t *testing.T) {
	var packages []goPackage
	for name, constraint := range map[string]string{"sqlite": "cgo", "keychain": "darwin"} {
		dir := t.TempDir()
		for file, text := range map[string]string{"c.go": "//go:build " + constraint + "\n\npackage p\n\nimport \"C\"\n", "stub.go": "package p\n"} {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		packages = append(packages, goPackage{Dir: dir, ImportPath: name, IgnoredGoFiles: []string{"c.go"}})
	}
	if got := cgoPackages(packages); len(got) != 1 || got[0] != "sqlite" {
		t.Errorf("got %v, want only sqlite", got)
	}
}

func TestLibPQGetsItsBuildTagBesideThoseOfTheProject(t *testing.T) {
	pq := goPackage{ImportPath: "github.com/lib/pq", IgnoredGoFiles: []string{"user_posix.go"}}
	for want, b := range map[string]builder{
		"":                        {goFlags: "-tags=a", packages: []goPackage{{ImportPath: pq.ImportPath}}},
		"-tags=rumprun":           {packages: []goPackage{pq}},
		"-tags=rumprun,a,b":       {goFlags: "-mod=mod --tags=a,b", packages: []goPackage{pq}},
		"-tags=c -tags=rumprun,c": {Config: Config{Flags: []string{"-tags=c"}}, goFlags: "-tags=a", packages: []goPackage{pq}},
	} {
		b.addPortabilityTags()
		if got := strings.Join(b.Flags, " "); got != want {
			t.Errorf("got the flags %q, want %q", got, want)
		}
	}
}

func TestEmbeddedBackupIsRefused(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":  {Data: []byte("module app\ngo 1.26.0\n")},
		"main.go": {Data: []byte("package main\nimport \"embed\"\n//go:embed data\nvar data embed.FS\nfunc main() {}\n")},
		"data/ls": {Data: []byte("PGBAK\x00\x00\x01")},
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := Build(t.Context(), Config{Dir: dir, Package: "."}); err == nil || !strings.Contains(err.Error(), "ls, which contains a backup") {
		t.Errorf("got %v", err)
	}
}
