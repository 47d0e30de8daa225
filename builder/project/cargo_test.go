package project

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

const (
	cargoPackage = "package = {name = 'tea-shop', version = '0.1.0'}\n"
	cargoLibrary = cargoPackage + "lib.crate-type = ['cdylib']\n"
)

// builtCrate returns a project whose build has produced NAME.wasm.
func builtCrate(cargo, name string) files {
	return files{"Cargo.toml": cargo, "target/wasm32-wasip2/release/" + name + ".wasm": componentPreamble}
}

func TestCargoProjectNeedsNoManifest(t *testing.T) {
	t.Setenv("PATH", "") // without Cargo, the component is in the default place
	library, main := builtCrate(cargoLibrary, "tea_shop"), files{"src/main.rs": ""}

	expectPacked(t, library, `"name":"my-app"`, "cargo build --release --target wasm32-wasip2 --lib")
	expectPacked(t, builtCrate(cargoPackage+"dependencies.wstd = '1'", "tea_shop"), "cargo rustc", "--crate-type cdylib")
	expectPacked(t, library.with(files{"Dockerfile": ""}), "tea_shop.wasm")
	expectPacked(t, library.with(files{"perigee.toml": "name = 'a'\nbuild = 'make'"}), `"name":"a"`, `"build":"make"`)
	expectPacked(t, builtCrate(cargoLibrary+"lib.name = 'web'", "web").with(main), "--lib")
	expectPacked(t, builtCrate(cargoLibrary+"workspace.members = ['a']", "tea_shop"), "--package tea-shop --lib")

	expectPacked(t, builtCrate(cargoPackage+"dependencies.axum = '1'\ntarget.x.dependencies.wstd = '1'", "tea-shop").with(main), "--bin tea-shop")
	expectPacked(t, builtCrate(cargoPackage+"bin = [{name = 'web', path = './src/main.rs'}]", "web").with(main), "--bin web")
	expectPacked(t, builtCrate(cargoPackage, "web").with(files{"src/bin/web/main.rs": ""}), "--bin web")
	expectPacked(t, builtCrate("package = {name = 'a', default-run = 'b'}", "b").with(main).with(files{"src/bin/b.rs": ""}), "--bin b")
}

func TestCargoFileDoesNotHideAnotherProgram(t *testing.T) {
	for _, other := range []files{
		{"index.js": worker},
		{"api/a.js": worker},
		{"wrangler.toml": "main = 'a.js'", "a.js": worker},
		{"perigee.toml": "name = 'a'\nwasm = 'a.wasm'", "a.wasm": componentPreamble},
	} {
		expectPacked(t, builtCrate(cargoLibrary, "tea_shop").with(other), "!cargo build", "!tea_shop")
	}
	expectPacked(t, files{"Cargo.toml": cargoLibrary, "requirements.txt": ""}, "refused", "entry point of the Python")
}

func TestCargoProjectThatCannotWorkIsToldWhy(t *testing.T) {
	t.Setenv("PATH", "")
	for cargo, want := range map[string]string{
		"[package":                    "Cargo.toml",
		"workspace.members = ['api']": `one member of the workspace ["api"]`,
		cargoPackage:                  `crate-type = ["cdylib"]`,
		cargoLibrary:                  "build the component first",

		cargoPackage + "bin = [{name = 'a'}, {name = 'b'}]": "several binaries (a, b)",
		cargoPackage + "dependencies.actix-web = '4'":       "actix-web listens on a port",
		cargoPackage + "dependencies.lambda_http = '1'":     "[container]",
		cargoLibrary + "dependencies.worker = '1'":          "workers-rs",
		cargoLibrary + "dependencies.wasm-bindgen = '1'":    "a host other than WASI",
	} {
		expectPacked(t, files{"Cargo.toml": cargo}, "refused", want)
	}
}

func TestComponentWithoutItsStoresGetsWarnings(t *testing.T) {
	t.Setenv("PATH", "")
	project := files{
		"Cargo.toml": cargoLibrary,
		"target/wasm32-wasip2/release/tea_shop.wasm": componentPreamble + "spin:sqlite/sqlite@3.1.0 wasi:keyvalue/store@0.2.0-draft",
	}

	expectPacked(t, project, "add [sql.default]", "add [state.default]")
	expectPacked(t, project.with(files{"perigee.toml": "[sql.a]\n[state.b]"}), "!but the function has no")
}

func TestComponentIsFoundInTheTargetDirectoryOfItsWorkspace(t *testing.T) {
	need.Toolchain(t, "rust")
	member := files{"Cargo.toml": cargoLibrary, "src/lib.rs": "", "../Cargo.toml": "workspace.members = ['My_App']"}

	t.Setenv("CARGO_TARGET_DIR", filepath.Join(builtCrate("", "tea_shop").write(t), "target"))
	expectPacked(t, member, "tea_shop.wasm")

	os.Unsetenv("CARGO_TARGET_DIR")
	expectPacked(t, member, "refused", "build the component first")
	expectPacked(t, member.with(files{"../target/wasm32-wasip2/release/tea_shop.wasm": componentPreamble}), "tea_shop.wasm")
}
