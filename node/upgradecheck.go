package node

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

// maxNamedNeeds limits the reasons that the refusal of a program lists.
const maxNamedNeeds = 10

// levelNeed is a part of the cluster's data that a release below some feature level would misread.
type levelNeed struct {
	level     uint32
	reason    string
	permanent bool // nothing that an operator does can end the need
}

// checkUpgradeProgram runs a program with --check to verify that it would start with this node's settings and data.
func (n *Node) checkUpgradeProgram(ctx context.Context, program string) error {
	ctx, cancel := context.WithTimeout(ctx, upgradeProgramCheckTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, append(slices.Clip(n.cfg.Command[1:]), "--check")...)
	cmd.Args[0] = os.Args[0]

	needs := n.levelNeeds()
	level := minimumLevel(needs)
	if level > 0 {
		cmd.Args = append(cmd.Args, fmt.Sprint("--min-level=", level))
	}
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}

	if level > 0 && bytes.Contains(out, []byte("--min-level")) {
		explanation := explainRefusal(needs, refusingLevel(out))
		if program == n.cfg.Command[0] {
			explanation += ". Put that release back at this path now, because the node's next start would run the older one"
		}
		return fmt.Errorf("upgrade: %s is too old for the cluster, so nothing was changed: %s", program, explanation)
	}
	if output := bytes.TrimSpace(out[:min(len(out), maxErrorOutputBytes)]); len(output) > 0 {
		err = fmt.Errorf("%w: %s", err, output)
	}
	return fmt.Errorf("upgrade: %s would not start, so nothing was changed: %w", program, err)
}

// levelNeeds lists the needs of the whole cluster, because this node may be a gateway or a replica for any function.
func (n *Node) levelNeeds() (needs []levelNeed) {
	v := n.View()
	for _, fn := range v.Desired.ByName() {
		needs = append(needs, functionNeeds(fn, n.rollouts.Of(v, fn))...)
	}

	needs = append(needs, n.trimNeeds()...)

	isRetired := func(c perigee.Cell) bool { return c.Pending && c.Directory }
	for _, name := range feature.FunctionsWithCells(v) {
		needs = append(needs, levelNeed{level: uint32(feature.Cells), reason: "function " + name + " has placed Durable Objects in several cells"})
		if slices.ContainsFunc(v.Desired.Homes[name][0].Cells.All(), isRetired) {
			needs = append(needs, levelNeed{level: uint32(feature.RetiredCells), reason: "function " + name + " has a retired cell"})
		}
	}

	domains := v.Desired.Domains.Counts()
	for _, name := range slices.Sorted(maps.Keys(domains)) {
		needs = append(needs, levelNeed{level: uint32(feature.Domains), reason: fmt.Sprintf("function %s has domains (`perigee domain ls %[1]s`)", name)})
	}

	if len(v.Desired.DeletedGroups) > 0 {
		needs = append(needs, levelNeed{
			level:     uint32(feature.DeletedGroups),
			reason:    "the replicas of a removed function or preview have been deleted",
			permanent: true,
		})
	}

	for _, b := range n.gossip.Backups() {
		if !b.Off && !b.Former {
			needs = append(needs, levelNeed{level: uint32(feature.BackupHistories), reason: "continuous backup to " + b.Service + " is on"})
		}
	}
	if n.isDrill() {
		needs = append(needs, levelNeed{level: uint32(feature.Drills), reason: "the cluster is a recovery drill", permanent: true})
	}
	return needs
}

// functionNeeds lists the needs of the revisions that serve, or that may come to serve without a command. rollout is nil
// if it is complete.
func functionNeeds(fn *perigee.Function, rollout *placement.Rollout) (needs []levelNeed) {
	add := func(subject string, m *perigee.Manifest) {
		if level := min(bundle.NeededLevel(m), feature.Level); level > 0 {
			needs = append(needs, levelNeed{level: level, reason: subject + " uses " + bundle.UnsupportedManifestKey(m, level-1)})
		}
	}

	live := fn.Live.Manifest
	live.Placement = *fn.Policy()
	add("function "+fn.Name, &live)

	for _, p := range fn.ActivePauses() {
		needs = append(needs, levelNeed{level: uint32(feature.Pauses), reason: "function " + fn.Name + " has a pause of " + p.Subject()})
	}
	if fn.Split != nil {
		needs = append(needs, levelNeed{level: uint32(feature.Splits), reason: "function " + fn.Name + " has a traffic split"})
		add("the candidate in the traffic split of "+fn.Name, &fn.Split.Candidate.Manifest)
	}
	for _, rev := range fn.Kept {
		if rollout != nil && rev.ID == rollout.Before {
			add(fmt.Sprintf("revision %s, the fallback in the unfinished rollout of %s,", rev.ID, fn.Name), &rev.Manifest)
		}
	}
	return needs
}

// minimumLevel is never above this release's level, so a node that is itself too old can still reload its settings.
func minimumLevel(needs []levelNeed) (level uint32) {
	for _, need := range needs {
		level = max(level, need.level)
	}
	return level
}

var levelInRefusal = regexp.MustCompile(`has the feature level (\d+)`)

// refusingLevel returns the level of a program that has refused --min-level. Releases before 0.5 reject the flag itself,
// and count as level 0.
func refusingLevel(output []byte) uint32 {
	match := levelInRefusal.FindSubmatch(output)
	if match == nil {
		return 0
	}
	level, _ := strconv.ParseUint(string(match[1]), 10, 32) // the pattern matches only digits
	return uint32(level)
}

// explainRefusal says why a release with the given level is too old, and what to do. If a reason is permanent, it leaves
// out the others, so that nobody changes or removes functions in vain.
func explainRefusal(needs []levelNeed, level uint32) string {
	permanent := slices.DeleteFunc(slices.Clone(needs), func(need levelNeed) bool { return !need.permanent })
	if reasons := describeUnmet(permanent, level); reasons != "" {
		return reasons + ": this cannot be undone (see docs/operate/upgrading.md), so stay on release " + perigee.Version
	}
	return describeUnmet(needs, level) + ": change or remove these first (see docs/operate/upgrading.md), or stay on release " + perigee.Version
}

// describeUnmet lists the reasons why a release with the given level is too old.
func describeUnmet(needs []levelNeed, level uint32) string {
	var reasons []string
	for _, need := range needs {
		if need.level > level {
			reasons = append(reasons, need.reason)
		}
	}
	if more := len(reasons) - maxNamedNeeds; more > 0 {
		reasons = append(reasons[:maxNamedNeeds], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(reasons, "; ")
}
