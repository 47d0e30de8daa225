// Package preupgrade decides whether a running node may be upgraded in place to this release. The node runs the new
// program with --check, and prints the first 2 KiB of its error. A plain start and a restore check nothing. The package
// does no I/O.
//
// To add a case, add an entry to obstacles. Its step must be possible under the previous release.
package preupgrade

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger"
)

// maxNamed limits the names for one obstacle, so that the running node prints the others too.
const maxNamed = 20

// Cluster is what a node of the previous release reports.
type Cluster struct {
	Status    admin.Status
	Nodes     []admin.NodeStatus
	Functions []admin.FunctionStatus
}

// obstacle is something that would behave differently after the upgrade, without its owner's consent.
type obstacle struct {
	subject string // introduces the names
	step    string
	find    func(*Cluster) (names []string)
}

var obstacles = []obstacle{
	{
		subject: "nodes that run a release before " + feature.BaseRelease,
		step:    feature.UpgradePath,
		find:    unsupportedNodes,
	},
	{
		subject: "functions with the defaults of a release before 0.10",
		step: "set compatibility = \"0.10\" in each manifest, review the changes with `perigee plan` and run `perigee deploy`, " +
			"both with the perigee command of 0.10; or remove the function",
		find: functionsWhere(liveHasOlderDefaults),
	},
	{
		subject: "functions whose traffic split has a candidate with older defaults",
		step:    "end the split with `perigee rollback FUNCTION`",
		find:    functionsWhere(candidateHasOlderDefaults),
	},
	{
		subject: "functions whose unfinished rollout falls back to a revision with older defaults",
		step:    "wait for the rollout, or deploy a fix if `perigee show FUNCTION` says that it has failed",
		find:    functionsWhere(fallbackHasOlderDefaults),
	},
	{
		subject: "functions whose queues get messages only because the senders are exempt from consent",
		step:    "list the senders that `perigee status` names under allowed_senders in each manifest, and deploy it",
		find:    queuesWithExemptSenders,
	},
	{
		subject: "exempt senders that `perigee status` does not name",
		step:    "deploy the changed manifests",
		find:    unreportedExemptions,
	},
}

// Check returns an error that names each obstacle to an upgrade from the previous release, and the step that removes it.
func Check(c *Cluster) error {
	var lines []string
	for _, o := range obstacles {
		if names := o.find(c); len(names) > 0 {
			lines = append(lines, fmt.Sprintf("- %s: %s\n  Next: %s.", o.subject, formatNames(names), o.step))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return errors.New("the cluster is not ready for release " + perigee.Version + " (see CHANGELOG.md):\n" + strings.Join(lines, "\n"))
}

func formatNames(names []string) string {
	slices.Sort(names)
	if more := len(names) - maxNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamed], ", "), more)
	}
	return strings.Join(names, ", ")
}

// unsupportedNodes omits stopped nodes, which can be started with this release.
func unsupportedNodes(c *Cluster) (names []string) {
	for _, n := range c.Nodes {
		isRunning := n.State == perigee.NodeAlive || n.State == perigee.NodeSuspect
		if isRunning && feature.Predates(&n.Peer, feature.Base) {
			names = append(names, string(n.ID))
		}
	}
	return names
}

func functionsWhere(matches func(*admin.FunctionStatus) bool) func(*Cluster) []string {
	return func(c *Cluster) (names []string) {
		for _, fn := range c.Functions {
			if matches(&fn) {
				names = append(names, fn.Name)
			}
		}
		return names
	}
}

// queuesWithExemptSenders relies on the running node, because only a node knows the scopes of the senders' keys.
func queuesWithExemptSenders(c *Cluster) (names []string) {
	for _, p := range c.Status.Problems {
		if p.Kind == trigger.ExemptionProblem {
			names = append(names, p.Subject.Function)
		}
	}
	return names
}

func unreportedExemptions(c *Cluster) []string {
	var functions []*perigee.Function
	for _, fn := range c.Functions {
		functions = append(functions, fn.Function)
	}
	return trigger.UnreportedExemptions(functions)
}
