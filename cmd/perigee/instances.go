package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/node/admin"
)

// printInstances says whether a container runs once or several times, and what that means for the app.
func printInstances(w io.Writer, s *admin.FunctionStatus) {
	m := &s.Live.Manifest
	if !defaults.IsServerOrWorker(m) {
		return
	}
	const condition = "keep no sessions, uploads or locks in its memory or files"
	setting := defaults.SpreadBy(m, s.Policy())
	serving := slices.IndexFunc(s.Holders, func(h admin.Holder) bool { return h.Wanted == perigee.Warm })
	switch {
	case setting != "" && s.Policy().Max != 1:
		fmt.Fprintf(w, "it can run as several instances because of %s, so the app must %s\n", setting, condition)
	case setting == "" && serving >= 0:
		fmt.Fprintf(w, "one instance runs, on %s (placement.prefer chooses the place); two overlap during a deploy or a network partition\n", s.Holders[serving].Node)
		fmt.Fprintf(w, "for more, add `spread = true` under [container]; the app must then %s\n", condition)
	}
	// Nodes recognize only some kinds of data, and only after it has been written.
	fmt.Fprintf(w, "an instance loses its memory and the files that it has written %s\n", stopCauses(m, s.Policy()))
}

func stopCauses(m *perigee.Manifest, p *perigee.Policy) string {
	const always = "in a deploy, a node upgrade, a change of secrets, a crash or a move"
	keepsRunning := m.IsBackgroundWorker()
	for _, n := range p.Warm {
		keepsRunning = keepsRunning || n > 0
	}
	if keepsRunning {
		return always
	}
	return fmt.Sprintf("%s, and after %s without requests (placement.warm keeps it running)", always, display.Duration(m.Container.IdleTimeout()))
}
