package project

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

const (
	cargoFileName = "Cargo.toml"
	cargoFlags    = "--release --target wasm32-wasip2"
	cargoOutput   = "wasm32-wasip2/release" // below Cargo's target directory

	rustSDKAdvice = "handle requests with spin-sdk or wstd (see docs/write/rust.md)"
)

// cargoFile is the part of Cargo.toml that says what a build produces.
type cargoFile struct {
	Package struct {
		Name       string
		DefaultRun string `toml:"default-run"`
	}
	Lib struct {
		Name      string
		CrateType []string `toml:"crate-type"`
	}
	Bin          []struct{ Name, Path string }
	Workspace    struct{ Members []string }
	Dependencies map[string]any
	Target       map[string]struct{ Dependencies map[string]any }
}

// detectCargo derives the build command and the component from Cargo.toml.
func (p *Project) detectCargo() error {
	if !exists(p.Dir, cargoFileName) {
		return nil
	}

	file := filepath.Join(p.Dir, cargoFileName)
	text, err := strict.ReadThirdPartyConfig(file)
	if err != nil {
		return err
	}
	var c cargoFile
	if err := strict.DecodeThirdPartyTOML(file, text, &c); err != nil {
		return err
	}
	if !c.usesWASI() && pyproject.IsProject(p.Dir) {
		return nil // the crate is an extension module
	}

	if err := c.checkDeployable(); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	name, command, err := c.selectTarget(p.Dir)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}

	m := p.Manifest
	m.Build = cmp.Or(m.Build, command)
	p.cargoArtifact = path.Join(cargoOutput, name+".wasm")
	m.Wasm = path.Join("target", p.cargoArtifact)
	return p.nameAfterPath("")
}

// usesWASI reports whether the package depends on a crate that can export an HTTP handler.
func (c *cargoFile) usesWASI() bool {
	return c.firstDependency("spin-sdk", "wstd", "wstd-axum", "wasi", "wasip2", "wasip3", "wit-bindgen", "wit-bindgen-rt",
		"waki", "wasmcloud-component", "leptos_wasi") != ""
}

// firstDependency returns the first of the crates that the package depends on for any target, or "".
func (c *cargoFile) firstDependency(crates ...string) string {
	for _, crate := range crates {
		if c.Dependencies[crate] != nil {
			return crate
		}
		for _, target := range c.Target {
			if target.Dependencies[crate] != nil {
				return crate
			}
		}
	}
	return ""
}

// checkDeployable refuses a package for another host, whose build would take minutes and then fail in a dependency.
// A package with unknown dependencies passes, because one of them may export the handler.
func (c *cargoFile) checkDeployable() error {
	if c.Package.Name == "" {
		return fmt.Errorf("there is no [package]: deploy the directory of one member of the workspace %q", c.Workspace.Members)
	}
	if c.usesWASI() {
		return nil
	}

	if c.firstDependency("worker") != "" {
		return fmt.Errorf(`a workers-rs project needs its Wrangler configuration, and runtime = "v8" in %s`, bundle.ManifestName)
	}
	if crate := c.firstDependency("lambda_http", "lambda_runtime", "vercel_runtime"); crate != "" {
		return fmt.Errorf("%s does not run as WebAssembly: %s, or %s", crate, rustSDKAdvice, advice.Container)
	}
	if crate := c.firstDependency("actix-web", "axum", "rocket", "warp", "poem", "salvo", "tide", "tiny_http", "hyper"); crate != "" && !c.isDynamicLibrary() {
		return fmt.Errorf("a server with %s listens on a port, which a WebAssembly function cannot do: %s, or %s", crate, rustSDKAdvice, advice.Container)
	}
	if crate := c.firstDependency("fastly", "wasm-bindgen", "napi", "pyo3"); crate != "" {
		return fmt.Errorf("%s builds for a host other than WASI: %s", crate, rustSDKAdvice)
	}
	return nil
}

func (c *cargoFile) isDynamicLibrary() bool { return slices.Contains(c.Lib.CrateType, "cdylib") }

// selectTarget returns the name of the component's file without its extension, and the command that builds only that file.
func (c *cargoFile) selectTarget(dir string) (name, command string, err error) {
	flags := cargoFlags
	if len(c.Workspace.Members) > 0 {
		flags += " --package " + suggest.Quote(c.Package.Name) // instead of the default members
	}

	library := cmp.Or(c.Lib.Name, strings.ReplaceAll(c.Package.Name, "-", "_"))
	if c.isDynamicLibrary() {
		return library, "cargo build " + flags + " --lib", nil
	}

	switch binaries := c.binaries(dir); {
	case c.Package.DefaultRun != "":
		name = c.Package.DefaultRun
	case len(binaries) == 1:
		name = binaries[0]
	case len(binaries) == 0 && c.usesWASI():
		return library, "cargo rustc " + flags + " --lib --crate-type cdylib", nil
	case len(binaries) == 0:
		return "", "", fmt.Errorf(`the library does not build a component: add crate-type = ["cdylib"] under [lib], and %s`, rustSDKAdvice)
	default:
		return "", "", fmt.Errorf("there are several binaries (%s): select one with default-run under [package]", strings.Join(binaries, ", "))
	}
	return name, "cargo build " + flags + " --bin " + suggest.Quote(name), nil
}

// binaries returns the sorted names of the declared binaries, and of those that Cargo finds by their paths.
func (c *cargoFile) binaries(dir string) (names []string) {
	conventional := map[string]string{"src/main.rs": c.Package.Name}
	entries, _ := os.ReadDir(filepath.Join(dir, "src", "bin")) // the directory is optional
	for _, e := range entries {
		name := strings.TrimSuffix(e.Name(), ".rs")
		conventional["src/bin/"+name+".rs"] = name
		conventional["src/bin/"+name+"/main.rs"] = name
	}

	for _, bin := range c.Bin {
		names = append(names, bin.Name)
		delete(conventional, path.Clean(bin.Path))
	}
	for file, name := range conventional {
		if exists(dir, file) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// cargoTargetDir asks Cargo where it builds, because a workspace, a variable or a configuration file can move that
// directory. A machine without Cargo can still deploy a component that is in the default place.
func (p *Project) cargoTargetDir(ctx context.Context) (string, error) {
	var stderr strings.Builder
	c := exec.CommandContext(ctx, "cargo", "metadata", "--format-version", "1", "--no-deps", "--offline")
	c.Dir, c.Stderr = p.Dir, &stderr
	c.Env = subprocess.BuildEnviron(c)
	out, err := c.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "target", nil
	}
	if err != nil {
		return "", fmt.Errorf("cargo metadata: %w: %s", err, strings.TrimSpace(stderr.String()))
	}

	var metadata struct {
		TargetDirectory string `json:"target_directory"`
	}
	if err := json.Unmarshal(out, &metadata); err != nil {
		return "", fmt.Errorf("cargo metadata: %w", err)
	}
	return metadata.TargetDirectory, nil
}
