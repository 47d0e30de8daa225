package main

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
)

func newBuild(t *clusterTarget) *cobra.Command {
	var out string
	c := &cobra.Command{
		Use:   "build FILE",
		Short: "Build a portable WebAssembly component from JavaScript or TypeScript",
		Long: "Build a component that runs on wasmtime serve and other wasi:http 0.2 hosts. The program's top-level code runs\n" +
			"once during the build, with an empty environment. You do not need this command to deploy to Perigee.\n\n" +
			"Other hosts lack Perigee's services for most cryptography, node:zlib, TCP sockets and Intl. The build prints a\n" +
			"warning for each such API that the program refers to. Calling one throws an error.",
		Example: "  perigee build app.ts -o app.wasm\n  wasmtime serve -S cli app.wasm",
		RunE: func(cmd *cobra.Command, args []string) error {
			if !source.IsJavaScript(args[0]) {
				return usageErrorf("%s is not a JavaScript or TypeScript file; docs/write/languages.md explains how to build components in other languages", args[0])
			}
			if out == "" {
				out = strings.TrimSuffix(filepath.Base(args[0]), filepath.Ext(args[0])) + ".wasm"
			}
			wasm, err := pipeline.BuildComponent(cmd.Context(), args[0], cmd.ErrOrStderr())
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
			return t.printResult(cmd, made, "built %s (%s)\n", out, display.Size(made.Size))
		},
	}
	c.Flags().StringVarP(&out, "output", "o", "", "write to this `FILE`; default: the name of the source with .wasm")
	return c
}
