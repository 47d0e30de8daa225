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

// yesEnvVar is like --yes for all commands.
const yesEnvVar = "PERIGEE_YES"

// confirmOutage warns about a change that stops a function from serving, deletes data or lifts a restriction, and names the
// connected cluster. On a terminal, it also asks whether to continue. The command must be in destructiveCommands.
func confirmOutage(cmd *cobra.Command, warning string) error {
	fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", warning)
	printCluster(cmd)
	return askOnTerminal(cmd)
}

// targetKey finds the clusterTarget in a command's context.
type targetKey struct{}

// printCluster makes a forgotten --context visible. It prints nothing if the command has not connected to a cluster.
func printCluster(cmd *cobra.Command) {
	if t, ok := cmd.Context().Value(targetKey{}).(*clusterTarget); ok && t.description != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "this changes %s\n", t.description)
	}
}

// askOnTerminal asks whether to continue, if someone can both see the question and answer it.
func askOnTerminal(cmd *cobra.Command) error {
	if ask, err := mayAsk(cmd); !ask {
		return err
	}
	return awaitAnswer(cmd, "Continue?")
}

// mayAsk reports whether the command runs on a terminal and was not told to skip questions.
func mayAsk(cmd *cobra.Command) (bool, error) {
	yes, _ := cmd.Flags().GetBool("yes")
	in, ok := cmd.InOrStdin().(*os.File)
	if yes || !ok || !term.IsTerminal(int(in.Fd())) || !display.NewProgress(cmd.ErrOrStderr()).IsTerminal {
		return false, nil
	}
	switch value := os.Getenv(yesEnvVar); strings.ToLower(value) {
	case "1", "true", "yes":
		return false, nil
	case "", "0", "false", "no":
		return true, nil
	default:
		return false, fmt.Errorf("invalid %s=%.20q: set it to 1 to skip questions, or unset it", yesEnvVar, value)
	}
}

var errDeclined = errors.New("canceled: nothing was changed")

// awaitAnswer returns errDeclined unless the answer is yes.
func awaitAnswer(cmd *cobra.Command, question string) error {
	fmt.Fprint(cmd.ErrOrStderr(), question)
	answer := make(chan error, 1)
	go func() { answer <- askToContinue(cmd.InOrStdin(), cmd.ErrOrStderr()) }()
	select {
	case err := <-answer:
		return err
	case <-cmd.Context().Done(): // a read from the terminal cannot be interrupted
		return cmd.Context().Err()
	}
}

func askToContinue(in io.Reader, out io.Writer) error {
	fmt.Fprint(out, " [y/N] ")
	line, _ := bufio.NewReader(in).ReadString('\n')
	if answer := strings.ToLower(strings.TrimSpace(line)); answer != "y" && answer != "yes" {
		return errDeclined
	}
	return nil
}
