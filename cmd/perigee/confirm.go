package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee/internal/cli/display"
)

// addYesFlag adds the flag that confirmOutage reads.
func addYesFlag(c *cobra.Command) *cobra.Command {
	c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	return c
}

// confirmOutage warns about a change that stops a function from serving or deletes data. On a terminal, it also asks whether to continue.
func confirmOutage(cmd *cobra.Command, warning string) error {
	fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", warning)
	yes, _ := cmd.Flags().GetBool("yes")
	in, ok := cmd.InOrStdin().(*os.File)
	if yes || !ok || !term.IsTerminal(int(in.Fd())) || !display.NewProgress(cmd.ErrOrStderr()).IsTerminal {
		return nil
	}
	answer := make(chan error, 1)
	go func() { answer <- askToContinue(in, cmd.ErrOrStderr()) }()
	select {
	case err := <-answer:
		return err
	case <-cmd.Context().Done(): // a read from the terminal cannot be interrupted
		return cmd.Context().Err()
	}
}

func askToContinue(in io.Reader, out io.Writer) error {
	fmt.Fprint(out, "Continue? [y/N] ")
	line, _ := bufio.NewReader(in).ReadString('\n')
	if answer := strings.ToLower(strings.TrimSpace(line)); answer != "y" && answer != "yes" {
		return errors.New("canceled: nothing was changed")
	}
	return nil
}
