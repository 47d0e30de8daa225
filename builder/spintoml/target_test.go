package spintoml

import (
	"strings"
	"testing"
)

func TestCargoBuildsAComponentInsteadOfAModule(t *testing.T) {
	const module, component = "target/wasm32-wasip1/release/app.wasm", "target/wasm32-wasip2/release/app.wasm"
	const build = "cargo build --target wasm32-wasip1 --release"
	toComponent := strings.NewReplacer("wasip1", "wasip2").Replace
	inTwoSteps := joinCommands([]string{"npm run build", build, "cd 'a' || exit; cp " + module + " app.wasm"})

	for _, tt := range []struct{ build, source, wantBuild, wantSource string }{
		{build, module, toComponent(build), component},
		{"cargo build --release --target=wasm32-wasi", "target/wasm32-wasi/release/app.wasm", "cargo build --release --target=wasm32-wasip2", component},
		{"cargo build --release", module, "cargo build --target wasm32-wasip2 --release", component},
		{inTwoSteps, "app.wasm", toComponent(inTwoSteps), "app.wasm"},
	} {
		app := App{Build: tt.build, Source: tt.source}
		app.BuildComponent()
		if app.Build != tt.wantBuild || app.Source != tt.wantSource {
			t.Errorf("%s: got %q and %q", tt.build, app.Build, app.Source)
		}
	}

	// These may make a component already.
	for _, command := range []string{
		"", "make", "cargo component build --target wasm32-wasip1 --release",
		build + " && wasm-tools component new " + module + " --adapt adapter.wasm -o " + module,
		joinCommands([]string{build, "./componentize.sh"}),
	} {
		app := App{Build: command, Source: module}
		app.BuildComponent()
		if app.Build != command || app.Source != module {
			t.Errorf("%s: got %q and %q", command, app.Build, app.Source)
		}
	}
}

func TestBuildOfAComponentKeepsItsOtherModules(t *testing.T) {
	const build = "cargo build -p plugin --target wasm32-wasip1 && cargo build --target wasm32-wasip2"
	app := App{Build: build, Source: "target/wasm32-wasip2/debug/app.wasm"}
	app.BuildComponent()
	if app.Build != build {
		t.Errorf("got %q", app.Build)
	}
}
