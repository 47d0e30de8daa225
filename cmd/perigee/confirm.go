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

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/storechange"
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

// sideEffects are the results of a command that its name does not announce. A script must consent to the worst of them.
type sideEffects struct {
	warnings    []string
	loss        storechange.Loss
	opensAccess bool
	alternative string // what can replace --allow-access; may be ""
}

// confirm is confirmOutage for all warnings, if there are any.
func (e *sideEffects) confirm(cmd *cobra.Command) error {
	if len(e.warnings) == 0 {
		return nil
	}
	if err := confirmOutage(cmd, strings.Join(e.warnings, "\nwarning: ")); err != nil {
		return err
	}
	if asked, _ := mayAsk(cmd); asked { // confirmOutage has returned any error
		return nil
	}

	var missing []string
	if e.opensAccess && !mayOpenAccess(cmd) {
		missing = append(missing, "to open this access, "+e.alternative+"add --"+allowAccessFlag)
	}

	// A rollback must work in an emergency, and the corrected revision gets its new stores back.
	needsYes := e.loss == storechange.FinalLoss || (e.loss == storechange.LaterLoss && cmd.Name() != "rollback")
	if yes, err := saidYes(cmd); needsYes && err != nil {
		return err
	} else if needsYes && !yes {
		missing = append(missing, "to lose this data, add --yes")
	}
	if len(missing) > 0 {
		return errors.New("nothing was changed: " + strings.Join(missing, "; "))
	}
	return nil
}

const allowAccessFlag = "allow-access"

func addAllowAccessFlag(c *cobra.Command) {
	c.Flags().Bool(allowAccessFlag, false, "proceed although the change lets in clients or functions that are refused now")
}

// mayOpenAccess reports whether the user has consented with the flag, or is going to be asked. --yes is not enough, because a
// script has it before anyone knows the effect.
func mayOpenAccess(cmd *cobra.Command) bool {
	allowed, _ := cmd.Flags().GetBool(allowAccessFlag)
	asks, _ := mayAsk(cmd) // the question reports the error
	return allowed || asks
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
	in, ok := cmd.InOrStdin().(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) || !display.NewProgress(cmd.ErrOrStderr()).IsTerminal {
		return false, nil
	}
	yes, err := saidYes(cmd)
	return !yes && err == nil, err
}

// saidYes reports whether --yes or its variable is set.
func saidYes(cmd *cobra.Command) (bool, error) {
	if yes, _ := cmd.Flags().GetBool("yes"); yes {
		return true, nil
	}
	switch value := os.Getenv(yesEnvVar); strings.ToLower(value) {
	case "1", "true", "yes":
		return true, nil
	case "", "0", "false", "no":
		return false, nil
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
