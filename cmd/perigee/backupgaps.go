package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/join"
)

// checkGaps returns an error if a backup file lacks anything. If it is meant to be partial, the parts that its node may not hold are
// only named.
func checkGaps(cmd *cobra.Command, path string, b *join.Backup, gaps []join.Gap, partial bool) error {
	var errs []error
	for len(gaps) > 0 {
		first := gaps[0]
		var names []string
		var rest []join.Gap
		for _, g := range gaps {
			if g.Kind == first.Kind && g.Excluded == first.Excluded {
				names = append(names, g.Name)
			} else {
				rest = append(rest, g)
			}
		}
		gaps = rest

		part := fmt.Sprintf("the %s of %s", first.Kind, display.List(names))
		if first.Excluded && partial {
			fmt.Fprintf(cmd.ErrOrStderr(), "note: the backup lacks %s, which %s may not hold\n", part, b.Node)
			continue
		}
		cause, step := explainGap(first)
		errs = append(errs, fmt.Errorf("%s is incomplete, because %s %s %s: keep your older backups, and %s", path, b.Node, cause, part, step))
	}
	return errors.Join(errs...)
}

func explainGap(g join.Gap) (cause, step string) {
	function, _, _ := strings.Cut(g.Name, "@")
	switch {
	case g.Excluded:
		return "may not hold", "take one with --node for each residency; `perigee show " + function + "` lists allowed nodes"
	case g.Kind == "code":
		return "could not fetch", "take another one after starting a node that has the code, or after deploying it again"
	case g.Kind == "secrets":
		return "could not decrypt", "take another one after starting a node that has run the function, or after setting them again"
	}
	return "could not reach", "take another one when `perigee status` shows the state as available, or save a replica with --allow-stale on a node that `perigee state ls` lists"
}
