package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// outageWarnings names every function that cannot serve its live revision or awaits a restore.
func (s *Snapshot) outageWarnings() (out []admin.Problem) {
	if err := s.RestoreErr; err != nil {
		out = s.ownProblems(admin.ProblemRestore, admin.SeverityCritical, "perigee ls", []string{
			fmt.Sprintf("loading a backup failed: %v: fix the cause, or run `perigee restore --resume SOURCE`", err),
		})
	}
	pending := map[string]admin.RestoreNeed{}
	for _, need := range s.PendingRestores {
		pending[need.Function] = need
	}
	for _, fn := range s.View.Desired.ByName() {
		need := pending[fn.Name]
		if group.AwaitsRestore(s.View, fn.Name) {
			out = append(out, functionProblem(admin.ProblemRestore, admin.SeverityCritical, fn.Name, "perigee show", s.pendingRestoreWarning(need)))
		} else {
			out = append(out, s.functionUnavailableWarning(fn, slices.Contains(need.Pending, "code"))...)
		}
	}
	return append(out, s.pendingCellProblems()...)
}

// isOpening reports whether the restored data of a group is on a node already, so that the operator only has to wait.
func (s *Snapshot) isOpening(name string) bool {
	return (s.HasRestored != nil && s.HasRestored(name)) || (s.State != nil && s.State.IntactCopy(name) != "")
}

const openingAdvice = "its data has arrived and is being opened: if this persists, see the node's log"

func (s *Snapshot) pendingRestoreWarning(need admin.RestoreNeed) string {
	text := fmt.Sprintf("restore of %s is pending (%s): ", need.Function, strings.Join(need.Pending, " and "))
	if s.isOpening(need.Function) {
		return text + openingAdvice
	}
	if need.Node == "" {
		return text + fmt.Sprintf("join a node that its placement allows (see `perigee placement show %s`)", need.Function)
	}
	return text + fmt.Sprintf("if this persists, load a backup that contains it with `perigee restore --resume SOURCE`, or start with empty buckets with `perigee state reset %s`", need.Function)
}

func (s *Snapshot) pendingCellProblems() (out []admin.Problem) {
	for _, need := range s.PendingRestores {
		if key := group.KeyNamed(need.Function); key.Cell != 0 && key.AwaitsRestore(s.View) {
			out = append(out, functionProblem(admin.ProblemRestore, admin.SeverityCritical, key.Function, "perigee state ls", s.pendingCellWarning(key, need)))
		}
	}
	return out
}

func (s *Snapshot) pendingCellWarning(key group.Key, need admin.RestoreNeed) string {
	j, objects := key.Jurisdiction(), "without a jurisdiction"
	if j != objectid.Anywhere {
		objects = fmt.Sprintf("with the jurisdiction %q", j)
	}
	text := fmt.Sprintf("restore of %s is pending, so calls to the %s of %s %s fail: ", key, cellContents(s.View, key.Function), key.Function, objects)
	if s.isOpening(need.Function) {
		return text + openingAdvice
	}
	if need.Node == "" {
		return text + "join a node that may store them"
	}
	return text + fmt.Sprintf("if this persists, load a backup that contains it with `perigee restore --resume SOURCE`, or give up the objects in this cell with `perigee state reset %s`", key)
}

func (s *Snapshot) functionUnavailableWarning(fn *perigee.Function, bundleMissing bool) []admin.Problem {
	unavailable := func(command, message string) []admin.Problem {
		return []admin.Problem{functionProblem(admin.ProblemFunctionUnavailable, admin.SeverityCritical, fn.Name, command, message)}
	}
	rollout := s.Releases[fn.Name].Rollout
	stopped := rollout != nil && rollout.Stage == placement.StageStopped
	unable := whyNoNodeCanRun(s.View, rollout.Function(fn))
	up, draining := allowedNodesUp(s.View, fn)
	switch {
	case up == 0:
		return unavailable("perigee explain placement", fmt.Sprintf("function %s is unavailable because no node that its placement allows is up: start or join one, or change the rules (see `perigee placement show %s`)", fn.Name, fn.Name))
	case up == len(draining):
		return unavailable("perigee node ls", fmt.Sprintf("function %s is unavailable because every running node that its placement allows is draining: restart %s", fn.Name, strings.Join(draining, " or ")))
	case unable != "":
		return unavailable("perigee explain placement", fmt.Sprintf("function %s is unavailable: %s", fn.Name, unable))
	case stopped && rollout.Before == "":
		return unavailable("perigee logs", fmt.Sprintf("function %s is unavailable because its rollout failed and there is no revision to fall back to: see `perigee logs %s`, then deploy a fix", fn.Name, fn.Name))
	case stopped:
		return []admin.Problem{functionProblem(admin.ProblemRolloutFailed, admin.SeverityWarning, fn.Name, "perigee logs",
			fmt.Sprintf("the rollout of revision %s of %s failed, so revision %s is serving: see `perigee logs %s`, then deploy a fix or run `perigee rollback %s`", rollout.Live, fn.Name, rollout.Before, fn.Name, fn.Name))}
	case bundleMissing:
		return unavailable("perigee show", fmt.Sprintf("no running node has the code of function %s: start a node that has it, deploy it again, or run `perigee restore --resume SOURCE`", fn.Name))
	case rollout != nil && len(rollout.Failed) > 0:
		return []admin.Problem{functionProblem(admin.ProblemRolloutFailed, admin.SeverityWarning, fn.Name, "perigee logs",
			fmt.Sprintf("revision %s of %s %s, so only some replicas run it: see `perigee logs %s`, then deploy a fix or run `perigee rollback %s`", rollout.Live, fn.Name, rollout.Text(), fn.Name, fn.Name))}
	}
	return nil
}

// whyNoNodeCanRun returns the cause and the remedy if fn needs the sandbox service or a later release and has no
// replica, and otherwise "".
func whyNoNodeCanRun(v *perigee.View, fn *perigee.Function) string {
	if !fn.Live.Manifest.NeedsSandbox() && !feature.TooNew(fn) {
		return ""
	}
	plan := placement.NewPlanner(v).Plan(fn)
	if len(plan.Replicas) > 0 {
		return ""
	}
	return strings.Join(plan.Unsatisfied, "; ")
}

// allowedNodesUp counts the running nodes that may run a function, and names those of them that are draining.
func allowedNodesUp(v *perigee.View, fn *perigee.Function) (up int, draining []string) {
	allowed := placement.Allowed
	if fn.Live.Manifest.Isolation == "single" {
		allowed = placement.AllowedForAllCallers
	}
	for _, p := range v.Observed.Nodes {
		if _, ok := allowed(fn.Policy(), p.NodeClaims, v.Desired.Regions); ok && IsNodeUp(v, p.ID) {
			up++
			if p.Draining {
				draining = append(draining, string(p.ID))
			}
		}
	}
	slices.Sort(draining)
	return up, draining
}

// IsNodeUp reports whether a node is a member and is believed to be running.
func IsNodeUp(v *perigee.View, id perigee.NodeID) bool {
	p := v.Observed.Nodes[id]
	return p != nil && peercall.Askable(p) == nil && !v.Desired.Revoked[id]
}
