package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// decideNetwork asks at an imported project's first deploy whether it may reach public hosts, and records the answer.
// Without an answer, the network stays closed.
func (d *deployCommand) decideNetwork(cmd *cobra.Command, built *project.Project) error {
	if !d.isFirst || project.IsSourceFile(d.dir) || !built.LeavesNetworkUndecided() {
		return nil
	}
	ask, err := mayAsk(cmd)
	if err != nil {
		return err
	}

	// The answer for a copy would also apply to the next deploy of the original.
	m := built.Manifest
	if isCopy := m.Environment.Name != "" || d.name != ""; isCopy || !ask {
		fmt.Fprintf(cmd.ErrOrStderr(), "note: %s can reach no outside host: to allow public hosts over HTTP and HTTPS, add outbound = [\"*\"] "+
			"to perigee.toml, and list a database there as \"tcp://HOST:PORT\"\n", m.Name)
		return nil
	}

	var rules []string
	question := fmt.Sprintf("May %s call any public host over HTTP and HTTPS? Its packages could then send data there too.", m.Name)
	if err := awaitAnswer(cmd, question); err == nil {
		rules = []string{origin.AnyHost}
	} else if !errors.Is(err, errDeclined) {
		return err
	}
	if err := built.WriteOutbound(rules); err != nil {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "wrote outbound = %q to perigee.toml: list a database there as \"tcp://HOST:PORT\"\n", rules)
	return nil
}
