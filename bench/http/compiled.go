package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/bench/serve"
)

// compiledPrograms are one small catalog in Rust, for each version of WASI, and in Go.
var compiledPrograms = slices.Concat(
	rustCatalog("p2"),
	rustCatalog("p3", catalogOnWasmtime("wasmtime_reuse", "p3.wasm")),
	[]program{goCatalog},
)

var goCatalog = program{
	name:         "go_catalog",
	routes:       []string{"hello", "api", "page", "sql"},
	sameResponse: true,
	servers: []server{
		onPerigee("default", withDatabase(function{copyTestdata("catalog-go"), "source = 'main.go'\n" + perRequest})),
		onPerigee("warm", withDatabase(function{copyTestdata("catalog-go"), "source = 'main.go'\nwarm = ['/api', '/page']\n" + perRequest})),
		nativeCatalog(buildGoCatalog),
	},
}

// catalogDir keeps the builds, which take minutes.
var catalogDir = filepath.Join(packagesDir, "catalog")

// rustCatalog runs the component that the crate builds with the given feature. wasmtime has no databases, so the function
// that is compared with it has none either.
func rustCatalog(feature string, peers ...server) []program {
	component := feature + ".wasm"
	f := function{settings: "wasm = 'f.wasm'", write: func(_ context.Context, dir string) error {
		return os.Link(filepath.Join(catalogDir, component), filepath.Join(dir, "f.wasm"))
	}}
	wasmtime := catalogOnWasmtime("wasmtime", component, "--max-instance-reuse-count", "1")
	native := nativeCatalog(func(ctx context.Context) (string, error) {
		return buildRustCatalog(ctx, "rust-server", "release/catalog-server", "--features", "native")
	})

	stateless := program{
		name:         "rust_" + feature,
		routes:       []string{"hello", "api", "page"},
		sameResponse: true,
		servers:      append([]server{onPerigee("default", f), wasmtime, native}, peers...),
		build: func(ctx context.Context) error {
			_, err := buildRustCatalog(ctx, component, "wasm32-wasip2/release/catalog.wasm", "--target", "wasm32-wasip2", "--features", feature)
			return err
		},
	}

	withSQL := stateless
	withSQL.routes, withSQL.servers = []string{"sql"}, []server{onPerigee("default", withDatabase(f)), native}
	return []program{stateless, withSQL}
}

// withDatabase gives a function the database of the JavaScript shop.
func withDatabase(f function) function {
	return function{
		write: func(ctx context.Context, dir string) error {
			return errors.Join(f.write(ctx, dir), copyTestdata("shop/migrations")(ctx, filepath.Join(dir, "migrations")))
		},
		settings: f.settings + "\n[sql.main]\nfile = 'catalog.db'\nmigrations = 'migrations'",
	}
}

func catalogOnWasmtime(name, component string, flags ...string) server {
	return server{name: name, start: func(ctx context.Context, _, addr string) (*exec.Cmd, error) {
		return serve.StartWasmtime(ctx, filepath.Join(catalogDir, component), addr, flags...)
	}}
}

func nativeCatalog(build func(context.Context) (binary string, err error)) server {
	return server{name: "native", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		binary, err := build(ctx)
		if err != nil {
			return nil, err
		}
		if err := copyTestdata("shop/migrations")(ctx, dir); err != nil {
			return nil, err
		}
		return startListening(ctx, dir, addr, binary, "0001_items.sql")
	}}
}

// buildRustCatalog returns the path of the file NAME in catalogDir. If the file is missing, it runs Cargo and copies
// output there from the target directory.
func buildRustCatalog(ctx context.Context, name, output string, flags ...string) (string, error) {
	kept, target := filepath.Join(catalogDir, name), filepath.Join(catalogDir, "target")
	if _, err := os.Stat(kept); err == nil {
		return kept, nil
	}

	build := exec.CommandContext(ctx, "cargo", append([]string{"build", "--release", "--target-dir", target}, flags...)...)
	build.Dir = "http/testdata/catalog-rust"
	if err := serve.Run(build); err != nil {
		return "", err
	}

	// Cargo links its output to a file that the build with the next feature may overwrite.
	built, err := os.ReadFile(filepath.Join(target, output))
	if err != nil {
		return "", err
	}
	return kept, os.WriteFile(kept, built, 0o700)
}

// buildGoCatalog links the system's SQLite, as the Rust server does.
func buildGoCatalog(ctx context.Context) (string, error) {
	binary := filepath.Join(catalogDir, "go-server")
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-tags", "libsqlite3", "-o", binary)
	build.Dir, build.Env = "http/testdata/catalog-go", append(os.Environ(), "CGO_ENABLED=1")
	return binary, serve.Run(build)
}
