package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/cmd/perigee/dev"
	"github.com/perigee-edge/perigee/node/join"
)

// splitDevArgs is splitAtDash, except that `perigee dev -- DIR` keeps the meaning that it had before there were commands.
func splitDevArgs(cmd *cobra.Command, args []string) (operands, command []string) {
	if len(args) == 1 {
		info, err := os.Stat(args[0])
		_, notProgram := exec.LookPath(args[0])
		if err == nil && notProgram != nil && (info.IsDir() || source.IsSupportedFile(args[0])) {
			return args, nil
		}
	}
	return splitAtDash(cmd, args)
}

// runDevCommand is `perigee dev -- COMMAND`. The command gets a directory of contexts to itself, so that it can reach neither
// another run nor the user's real clusters.
func runDevCommand(cmd *cobra.Command, d dev.Config, command []string) error {
	if err := rejectFlags(cmd, "cannot be used with a command, which starts with empty stores and has the output to itself", "keep", "data", "tour", "json"); err != nil {
		return err
	}
	if len(d.Projects) == 0 {
		return usageErrorf("there is no project in this directory: name one, as in `perigee dev shop -- %s`", command[0])
	}
	if !cmd.Flags().Changed("port") {
		d.Port = 0
	}
	home, err := os.MkdirTemp("", "perigee-home-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(home)

	d.Context = dev.ContextName
	d.SaveContext = func(in *join.LoggedIn) (string, func(), error) {
		dir := filepath.Join(home, "contexts", dev.ContextName)
		return dir, func() {}, saveContextIn(dir, in)
	}
	d.Command = func(functions []dev.FunctionInfo) error {
		variables := []string{"PERIGEE_URL=" + functions[0].URL, homeEnvVar + "=" + home, contextEnvVar + "=" + dev.ContextName, credentialEnvVar + "="}
		for _, f := range functions {
			variables = append(variables, "PERIGEE_URL_"+strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))+"="+f.URL)
		}
		return runWithVariables(cmd, command, variables)
	}
	return dev.Run(cmd.Context(), d)
}
