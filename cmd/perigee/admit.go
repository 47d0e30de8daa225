package main

import (
	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/runtime"
)

// newAdmitCommand returns the hidden command that a node runs as a child process to validate and compile an untrusted
// module.
func newAdmitCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "admit",
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if runtime.AdmitMain(cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr(), args) != 0 {
				return errAlreadyPrinted
			}
			return nil
		},
	}
}
