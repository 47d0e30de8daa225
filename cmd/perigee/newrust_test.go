package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/project"
)

// enterNewRustProject creates a project, makes it the working directory and returns the output of `perigee new`.
func enterNewRustProject(t *testing.T) string {
	t.Setenv("PERIGEE_HOME", t.TempDir())
	t.Chdir(t.TempDir())

	code, out, errOut := perigeeRun("new", "shop", "--lang", "rust")
	if code != 0 {
		t.Fatal(out, errOut)
	}
	t.Chdir("shop")
	return out
}

func TestRustTemplateHasALocalSecretAndNamesTheStepThatSetsIt(t *testing.T) {
	out := enterNewRustProject(t)
	p, err := project.Load(".", project.Options{Dev: true})
	if err != nil {
		t.Fatal(err)
	}

	m := p.Manifest
	if !strings.HasPrefix(m.Build, "cargo build") || len(m.Secrets) != 1 {
		t.Fatalf("build = %q, secrets = %q", m.Build, m.Secrets)
	}
	if name := m.Secrets[0]; p.Local.Secrets[name] == "" || !strings.Contains(out, "secret set shop "+name) {
		t.Errorf("%s is missing in %v or in:\n%s", name, p.Local.Secrets, out)
	}
}

func TestRustTemplatePassesItsTestsAndCompilesTheGuide(t *testing.T) {
	if os.Getenv("PERIGEE_SPIN") == "" {
		t.Skip("very long test: run `make test-spin`")
	}
	guide := rustGuideProgram(t)
	enterNewRustProject(t)

	out, err := shell(t.Context(), ".", "perigee dev -- "+templateTests["rust"]).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "2 passed") {
		t.Fatalf("%v\n%s", err, out)
	}

	if err := os.WriteFile("src/lib.rs", []byte(guide), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := shell(t.Context(), ".", "cargo build --release --target wasm32-wasip2").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// rustGuideProgram joins the code in the Rust guide. The first block is a program, and each other one a function's body.
func rustGuideProgram(t *testing.T) (program string) {
	text, err := os.ReadFile("../../docs/write/rust.md")
	if err != nil {
		t.Fatal(err)
	}

	for i, block := range guideBlockPattern.FindAllStringSubmatch(string(text), -1) {
		switch language, body := block[2], block[3]; {
		case language != "rust":
		case program == "":
			program = body
		default:
			program += fmt.Sprintf("async fn block%d() -> Result<(), Box<dyn std::error::Error>> {\n%sOk(())\n}\n", i, body)
		}
	}
	if program == "" {
		t.Fatal("the guide has no code")
	}
	return program
}
