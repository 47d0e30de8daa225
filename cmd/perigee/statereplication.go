package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// settleTimeout is how long a command waits for replicas to be added or removed. Empty state needs a few round trips.
	settleTimeout = 5 * time.Second
	settlePoll    = 100 * time.Millisecond
)

// awaitReplication returns the replication of a function's state once it reflects the live revision, or when the time
// is up, in which case Changing is set.
func awaitReplication(ctx context.Context, p *admin.UserClient, live *perigee.Revision, wait time.Duration, show *display.Progress) (r *perigee.Replication, err error) {
	defer show.ClearPending()
	ctx, cancel := context.WithTimeout(ctx, wait+2*time.Second) // the primary may be unreachable
	defer cancel()
	for deadline := time.Now().Add(wait); ; {
		if r, err = p.StateReplication(ctx, live.Manifest.Name); r != nil {
			r.Changing = r.Changing || r.Revision != live.ID
		}
		if (err == nil && (r == nil || !r.Changing)) || time.Now().After(deadline) {
			return r, err
		}
		show.ShowPending("waiting for the replicas of its state")
		if !backoff.Sleep(ctx, settlePoll) {
			return r, err
		}
	}
}

// reportReplication prints the guarantee of a function's state after a command that may have changed it. revision is the
// revision that the command made live, if any. The command has already succeeded, so a failure is only a warning.
func (t *clusterTarget) reportReplication(cmd *cobra.Command, p *admin.UserClient, function string, revision perigee.RevisionID, wait time.Duration) {
	if t.jsonOutput {
		return
	}
	s, _, err := p.Function(cmd.Context(), function)
	if err != nil || !s.Live.Manifest.KeepsState() {
		return
	}
	live := *s.Live
	live.ID = cmp.Or(revision, live.ID)
	r, err := awaitReplication(cmd.Context(), p, &live, wait, display.NewProgress(cmd.ErrOrStderr()))
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the replication of its state is unknown: %v\n", err)
	}
	if r == nil {
		return
	}
	r.Changing = r.Changing || len(excludedStateReplicas(r, s.Plan.Verdicts)) > 0 // the primary may not know the new placement yet
	printReplication(cmd.OutOrStdout(), function, r)
	if r.Warning != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", r.Warning)
	}
}

// excludedStateReplicas lists the replicas on nodes that a plan's hard rules exclude. r may be nil.
func excludedStateReplicas(r *perigee.Replication, verdicts []placement.Verdict) (ids []perigee.NodeID) {
	for _, v := range verdicts {
		if r != nil && v.Reason == placement.ReasonNotAllowed && slices.ContainsFunc(r.Replicas, func(c perigee.Replica) bool { return c.Node == v.Node }) {
			ids = append(ids, v.Node)
		}
	}
	return ids
}

// printReplication explains the guarantee that holds for a function's state.
func printReplication(w io.Writer, function string, r *perigee.Replication) {
	fmt.Fprintf(w, "state: %s\n", r)
	if r.Changing {
		fmt.Fprintf(w, "  its replicas are still being copied or rearranged, so this may change: perigee state ls %s\n", function)
	}
}

// replicationTable lists the replicas and the guarantee of each function. It returns nil if none are known.
func replicationTable(primaries map[string]admin.StatePrimary) (out *display.Table) {
	columns := []string{"FUNCTION", "PRIMARY", "REPLICAS", "GUARANTEE", "WRITE LATENCY", "FAILOVER", "READ REPLICAS"}
	if !slices.ContainsFunc(slices.Collect(maps.Values(primaries)), func(h admin.StatePrimary) bool { return len(h.ReadReplicas) > 0 }) {
		columns = columns[:len(columns)-1]
	}

	for _, name := range slices.Sorted(maps.Keys(primaries)) {
		r := primaries[name].Replication
		if r == nil {
			continue
		}
		if out == nil {
			out = display.NewTable(columns...)
		}

		var others []string
		for _, c := range r.Replicas {
			switch {
			case c.Node == r.Primary:
			case r.Primary == "" && !c.Confirmed.IsZero():
				others = append(others, fmt.Sprintf("%s (as of %s ago)", c.Node, display.Age(c.Confirmed)))
			case c.Current:
				others = append(others, string(c.Node))
			default:
				others = append(others, string(c.Node)+" (not current)")
			}
		}

		guarantee, latency, failover := string(r.Guarantee), "disk", "manual"
		if r.Changing {
			guarantee += ", changing"
		}
		if r.Primary == "" {
			latency = "-"
		} else if r.WriteLatency > 0 {
			latency += " + " + display.MillisRounded(max(time.Duration(r.WriteLatency), 100*time.Microsecond))
		}
		switch r.Guarantee {
		case perigee.GuaranteeMajority:
			failover = "automatic"
		case perigee.GuaranteeSingle:
			failover = "none"
		}

		row := []string{name, cmp.Or(string(r.Primary), "-"), cmp.Or(display.List(others), "-"), guarantee, latency, failover, cmp.Or(listReadReplicas(primaries[name]), "-")}
		out.AddRow(row[:len(columns)]...)
	}
	return out
}

func listReadReplicas(h admin.StatePrimary) string {
	var nodes []string
	for _, r := range h.ReadReplicas {
		if r.Current {
			nodes = append(nodes, string(r.Node))
		} else if r.Resting {
			nodes = append(nodes, string(r.Node)+" (resting)")
		} else {
			nodes = append(nodes, string(r.Node)+" (not current)")
		}
	}
	return display.List(nodes)
}

// explainPrimaryChoice says who chooses the primary, and where else reads are served. h.Replication must not be nil.
func explainPrimaryChoice(w io.Writer, function string, h admin.StatePrimary) {
	switch r := h.Replication; r.Chooser {
	case "":
		fmt.Fprintln(w, "  The first deploy or `perigee state move` chooses the primary.")
	case "auto":
		fmt.Fprintln(w, "  The primary follows its traffic. `perigee state move` keeps it on one node instead.")
	default:
		who := "an earlier release"
		if r.Chooser == "operator" {
			who = "an operator"
		}
		fmt.Fprintf(w, "  The primary stays where %s put it. `perigee state move %s --auto` lets it follow its traffic.\n", who, function)
	}
	if advice := h.Replication.Advice; advice != "" {
		fmt.Fprintf(w, "  Another primary would be faster: %s.\n", advice)
	}
	if len(h.ReadReplicas) > 0 {
		fmt.Fprintf(w, "  Read replicas, which add nothing to the guarantee: %s.\n", listReadReplicas(h))
	}
}

// stateProblems returns the outage and the warnings of a function's state.
func stateProblems(h admin.StatePrimary) []string {
	if h.Trouble == "" {
		return h.Warnings
	}
	return append([]string{h.Trouble}, h.Warnings...)
}

// primaryOf returns the primary of a function's state. Just after a failover, the replicas know it before the cluster's
// records do.
func primaryOf(h admin.StatePrimary) perigee.NodeID {
	if h.Replication != nil && h.Replication.Primary != "" {
		return h.Replication.Primary
	}
	return h.Node
}

// hasMajority reports whether enough voters are working to elect a primary. r may be nil.
func hasMajority(r *perigee.Replication) bool {
	if r == nil {
		return false
	}
	margin := 0
	for _, c := range r.Replicas {
		if c.Voter && c.Current {
			margin++
		} else if c.Voter {
			margin--
		}
	}
	return margin > 0
}

// checkStateSurvives returns an error if the removal of a node would lose a function's state or make it unavailable. It
// waits briefly for replicas that are being rearranged, as they are after the removal of another node. It does not count
// on the replicas on silent nodes. If willDrain is set, it accepts a primary that can hand over, and reports that it did.
func checkStateSurvives(ctx context.Context, p *admin.UserClient, id perigee.NodeID, silent []perigee.NodeID, willDrain bool) (needsHandover bool, _ error) {
	isRemoved := removedFunctions(ctx, p)
	obstacles := map[string]string{} // by function or cell
	for deadline := time.Now().Add(2 * settleTimeout); ; {
		s, err := p.State(ctx, "")
		if err != nil {
			return false, err
		}

		var blocked []string
		var reason string
		changing, groups := true, s.Groups()
		for _, function := range slices.Sorted(maps.Keys(groups)) {
			h := groups[function]
			if r := h.Replication; r != nil {
				for i, c := range r.Replicas {
					r.Replicas[i].Current = c.Current && !slices.Contains(silent, c.Node)
				}
			}
			if h.Replication != nil || obstacles[function] == "" { // a missing report does not clear an obstacle
				obstacles[function] = removalObstacle(function, h, id)
			}

			// The state of a removed function cannot move, not even during a drain.
			why, owner := obstacles[function], cmp.Or(s.Cells[function].Function, function)
			isStuck := why != "" && h.Replication != nil && h.Replication.Primary == id && isRemoved(owner)
			if isStuck {
				why = fmt.Sprintf("%s keeps the data of the removed function %s: deploy that again to move the data, "+
					"or delete it with `perigee rm %[2]s --data` and wait 15 seconds", id, owner)
			}

			if why != "" && willDrain && !isStuck && canHandOver(h.Replication, id) {
				needsHandover = true
			} else if why != "" {
				blocked = append(blocked, function)
				reason = cmp.Or(reason, why)
				_, isCell := s.Cells[function] // it may have retired, which its replicas can hear before the connected node
				changing = changing && (isCell || (h.Replication != nil && h.Replication.Changing))
			}
		}

		switch {
		case len(blocked) == 0:
			return needsHandover, nil
		case changing && time.Now().Before(deadline):
			time.Sleep(settlePoll)
			continue
		case len(blocked) > 1 && len(s.Cells) > 0:
			reason += fmt.Sprintf("; %d functions and cells depend on it in all (see `perigee state ls`)", len(blocked))
		case len(blocked) > 1:
			reason += fmt.Sprintf("; the state of %s also depends on it (see `perigee state ls`)", display.Plural(len(blocked)-1, "other function"))
		}
		return false, fmt.Errorf("%s; --lose-state removes the node anyway", reason)
	}
}

// removedFunctions returns a test for names that are not deployed. It reports none if the functions cannot be listed.
func removedFunctions(ctx context.Context, p *admin.UserClient) func(name string) bool {
	functions, err := p.BriefFunctions(ctx)
	return func(name string) bool {
		return err == nil && !slices.ContainsFunc(functions, func(fn admin.FunctionStatus) bool { return fn.Name == name })
	}
}

// canHandOver reports whether a node is a primary whose drain makes its standby take over. If the operator has
// chosen the primary, the operator chooses its successor too. r may be nil.
func canHandOver(r *perigee.Replication, id perigee.NodeID) bool {
	return r != nil && r.Primary == id && r.Chooser != "operator" && !r.Changing &&
		len(r.Replicas) == 2 && r.Replicas[0].Current && r.Replicas[1].Current
}

// removalObstacle explains why a function's state needs a node, and what to do first. It returns "" if the node can go.
func removalObstacle(function string, h admin.StatePrimary, id perigee.NodeID) string {
	r := h.Replication
	if r == nil { // no running node has a copy
		switch {
		case h.Trouble != "" && (id == h.Node || id == h.Standby):
			return fmt.Sprintf("%s may have the last copy of the state of %s, and %s", id, function, h.Trouble)
		case id == h.Node:
			return fmt.Sprintf("%s is the primary of the state of %s: move it with `perigee state move %[2]s NODE`", id, function)
		}
		return ""
	}

	var member, voter bool
	var voters, remaining int
	var missing []perigee.NodeID
	for _, c := range r.Replicas {
		if c.Voter {
			voters++
		}
		switch {
		case c.Node == id:
			member, voter = true, c.Voter
		case c.Voter && c.Current:
			remaining++
		case c.Voter:
			missing = append(missing, c.Node)
		}
	}

	switch {
	case !member || remaining > voters/2 || (!voter && r.Primary != ""):
		return ""
	case r.Primary == "":
		return fmt.Sprintf("%s has a replica of the state of %s, which has no primary: %s", id, function, h.Trouble)
	case len(missing) > 0:
		return fmt.Sprintf("the state of %s would lose its majority without %s, because its replica on %s is down or behind: start or remove that node first", function, id, display.List(missing))
	case r.Changing:
		return fmt.Sprintf("the state of %s needs %s while its replicas are being copied: try again when `perigee state ls %[1]s` no longer shows \"changing\"", function, id)
	case len(r.Replicas) == 1:
		return fmt.Sprintf("%s has the only copy of the state of %s: join another node that its placement allows, then run `perigee state move %[2]s NODE`", id, function)
	}
	return fmt.Sprintf("%s is the primary of the state of %s, which has no automatic failover: move it with `perigee state move %[2]s NODE`", id, function)
}
