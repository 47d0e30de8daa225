package main

import (
	"fmt"
	"runtime"
	"slices"

	"github.com/spf13/cobra"
)

// serverCommands set up, run or read a node on this machine.
var serverCommands = []string{
	"perigee cluster init",
	"perigee cluster join",
	"perigee node export",
	"perigee node run",
	"perigee node upgrade",
	"perigee sandbox",
	"perigee workerd install",
}

// checkSystem refuses the commands of a server on Windows.
func checkSystem(cmd *cobra.Command) error {
	if slices.Contains(serverCommands, cmd.CommandPath()) {
		return refuseOnWindows("this command")
	}
	return nil
}

func refuseOnWindows(action string) error {
	if runtime.GOOS != "windows" {
		return nil
	}
	return fmt.Errorf("%s needs Linux: run it on your server, or in WSL; for a cluster on this machine, use `perigee dev`", action)
}
