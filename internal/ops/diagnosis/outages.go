package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state"
)

// outageWarnings names every function that cannot serve its live revision or awaits a restore.
func (n *Node) outageWarnings(v *perigee.View) (out []admin.Problem) {
	if err := n.backupLoader.Err(); err != nil {
		out = n.ownProblems(admin.ProblemRestore, admin.SeverityCritical, "perigee ls", []string{
			fmt.Sprintf("loading a backup failed: %v: fix the cause, or run `perigee restore --resume FILE`", err),
		})
	}
	pending := map[string]admin.RestoreNeed{}
	for _, need := range n.pendingRestores(v) {
		pending[need.Function] = need
	}
	for _, fn := range v.Desired.ByName() {
		need := pending[fn.Name]
		if state.AwaitsRestore(v, fn.Name) {
			out = append(out, functionProblem(admin.ProblemRestore, admin.SeverityCritical, fn.Name, "perigee show", pendingRestoreWarning(need)))
		} else {
			out = append(out, n.functionUnavailableWarning(v, fn, slices.Contains(need.Pending, "code"))...)
		}
	}
	return out
}

func pendingRestoreWarning(need admin.RestoreNeed) string {
	text := fmt.Sprintf("restore of %s is pending (%s): ", need.Function, strings.Join(need.Pending, " and "))
	if need.Node == "" {
		return text + fmt.Sprintf("join a node that its placement allows (see `perigee placement show %s`)", need.Function)
	}
	return text + fmt.Sprintf("if this persists, load a backup that contains it with `perigee restore --resume FILE`, or start with empty buckets with `perigee state reset %s`", need.Function)
}

func (n *Node) functionUnavailableWarning(v *perigee.View, fn *perigee.Function, bundleMissing bool) []admin.Problem {
	unavailable := func(command, message string) []admin.Problem {
		return []admin.Problem{functionProblem(admin.ProblemFunctionUnavailable, admin.SeverityCritical, fn.Name, command, message)}
	}
	rollout := n.rollouts.Of(v, fn)
	stopped := rollout != nil && rollout.Stage == placement.StageStopped
	switch {
	case !anyAllowedNodeUp(v, fn):
		return unavailable("perigee explain placement", fmt.Sprintf("function %s is unavailable because no node that its placement allows is up: start or join one, or change the rules (see `perigee placement show %s`)", fn.Name, fn.Name))
	case stopped && rollout.Before == "":
		return unavailable("perigee logs", fmt.Sprintf("function %s is unavailable because its rollout failed and there is no revision to fall back to: see `perigee logs %s`, then deploy a fix", fn.Name, fn.Name))
	case stopped:
		return []admin.Problem{functionProblem(admin.ProblemRolloutFailed, admin.SeverityWarning, fn.Name, "perigee logs",
			fmt.Sprintf("the rollout of revision %s of %s failed, so revision %s is serving: see `perigee logs %s`, then deploy a fix or run `perigee rollback %s`", rollout.Live, fn.Name, rollout.Before, fn.Name, fn.Name))}
	case bundleMissing:
		return unavailable("perigee show", fmt.Sprintf("no running node has the code of function %s: start a node that has it, deploy it again, or run `perigee restore --resume FILE`", fn.Name))
	}
	return nil
}

func anyAllowedNodeUp(v *perigee.View, fn *perigee.Function) bool {
	allowed := placement.Allowed
	if fn.Live.Manifest.Isolation == "single" {
		allowed = placement.AllowedForAllCallers
	}
	for _, p := range v.Observed.Nodes {
		if _, ok := allowed(fn.Policy(), p.NodeClaims, v.Desired.Regions); ok && isNodeUp(v, p.ID) {
			return true
		}
	}
	return false
}

func isNodeUp(v *perigee.View, id perigee.NodeID) bool {
	p := v.Observed.Nodes[id]
	return p != nil && control.Askable(p) == nil && !v.Desired.Revoked[id]
}
