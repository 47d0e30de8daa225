package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/engine"
	"github.com/perigee-edge/perigee/internal/source"
	"github.com/perigee-edge/perigee/runtime/snapshot"
)

func newBuild(t *target) *cobra.Command {
	var out string
	c := &cobra.Command{
		Use: "build FILE", Short: "Make a component of a file of source, for any host of wasi:http", Args: exactly("FILE"),
		Long: "Build makes an ordinary WebAssembly component of a file of JavaScript or TypeScript and all that it\n" +
			"imports: wasmtime serve runs it, and so do other hosts of wasi:http 0.2. It is started once, with an empty\n" +
			"environment. Functions of Perigee don't need it: `perigee deploy FILE` sends the source alone.",
		Example: "  perigee build app.ts -o app.wasm\n  wasmtime serve -S cli app.wasm",
		RunE: func(cmd *cobra.Command, args []string) error {
			if !source.IsJavaScript(args[0]) {
				return usagef("%s is no file of JavaScript or TypeScript; docs/languages.md says how to build components in other languages", args[0])
			}
			if out == "" {
				out = strings.TrimSuffix(filepath.Base(args[0]), filepath.Ext(args[0])) + ".wasm"
			}
			wasm, err := buildComponent(cmd.Context(), args[0], cmd)
			if err != nil {
				return err
			}
			if err := os.WriteFile(out, wasm, 0o644); err != nil {
				return err
			}
			made := struct {
				File string        `json:"file"`
				Size perigee.Bytes `json:"size"`
			}{out, perigee.Bytes(len(wasm))}
			return t.say(cmd, made, "made %s (%s)\n", out, size(made.Size))
		},
	}
	c.Flags().StringVarP(&out, "output", "o", "", "write to this `FILE`; default: the name of the source with .wasm")
	return c
}

func buildComponent(ctx context.Context, file string, cmd *cobra.Command) ([]byte, error) {
	p, err := source.Bundle(projectDir(file), filepath.Base(file), source.Options{})
	if err != nil {
		return nil, err
	}
	e, err := engine.PortableJavaScript()
	if err != nil {
		return nil, err
	}
	files := engine.InMemory(p.Files)
	said := &strings.Builder{}
	wasm, err := snapshot.Take(ctx, e, engine.Files(files, nil), said)
	places := engine.Places(files)
	for line := range strings.Lines(said.String()) {
		fmt.Fprint(cmd.ErrOrStderr(), places(line))
	}
	if ctx.Err() != nil {
		return nil, errors.New("interrupted")
	}
	return wasm, err
}
