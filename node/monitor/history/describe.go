package history

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
)

// maxTextBytes limits each text that a record's author chooses.
const maxTextBytes = 300

// describe returns the entry for a record that has taken effect.
func describe(a gossip.Applied) *entry {
	e := &entry{Change: admin.Change{ID: a.ID, Time: a.Time, Key: a.Key}}
	switch p := a.Payload.(type) {
	case *record.Pointer:
		e.Function = p.Function
		e.describeDeployment(a)
	case *record.Secret:
		e.Action, e.Function, e.Target = admin.ActionSecretSet, p.Function, p.Name
		if len(p.Sealed) == 0 {
			e.Action = admin.ActionSecretRemove
		}
		if p.IsPause() {
			e.Action, e.Target = admin.ActionPause, perigee.Pause{Kind: p.Pause.Kind, Target: p.Pause.Target}.Subject()
			if p.Pause.Resumed {
				e.Action = admin.ActionResume
			}
		}
	case *record.Domain:
		e.Action, e.Function, e.Target = admin.ActionDomainAdd, p.Function, p.Host
		if p.Removed {
			e.Action = admin.ActionDomainRemove
		}
	case *record.Purge:
		e.Action, e.Function, e.Detail = admin.ActionCachePurge, p.Function, joinParts(labeled("host", p.Host), labeled("tag", p.Tag))
	case *record.Region:
		e.Action, e.Target = admin.ActionRegionSet, string(p.Info.Code)
	case *record.Backup:
		e.Action, e.Target = admin.ActionBackupEnable, p.Service
		if p.Retention == 0 {
			e.Action = admin.ActionBackupDisable
		}
		if p.Resolves > 0 {
			e.Detail = "resolves a fork"
		}
	case *record.Genesis:
		e.Action = admin.ActionClusterInit
		if p.PreviousGenesis != nil {
			e.Action = admin.ActionClusterRestore
		}
	case *record.Token:
		if p.Renames != "" {
			e.Action, e.Target, e.Detail = admin.ActionKeyRename, string(p.Renames), "now "+p.Name
		} else {
			e.Action, e.Target, e.Detail = admin.ActionTokenCreate, string(record.KeyIDOf(p.Public)), describeToken(p)
		}
	case *record.Redeem:
		if p.Node != "" {
			e.Action, e.Target, e.Detail = admin.ActionNodeJoin, string(p.Node), labeled("region", string(a.Token.Region))
		} else {
			e.Action, e.Target, e.Detail = admin.ActionKeyAdd, string(record.KeyIDOf(p.Public)), describeToken(a.Token)
		}
	case *record.Revoke:
		switch e.Action, e.Target = admin.ActionKeyRevoke, string(p.Key); {
		case p.Node != "":
			e.Action, e.Target = admin.ActionNodeRemove, string(p.Node)
		case a.Token != nil:
			e.Action = admin.ActionTokenRevoke
		}
	}
	e.Target, e.Detail = Printable(e.Target), Printable(e.Detail)
	return e
}

// describeDeployment works out which command wrote a deployment record, by comparing the function before and after it.
func (e *entry) describeDeployment(a gossip.Applied) {
	before, after := cmp.Or(a.Before, &gossip.Deployed{}), a.After
	e.Partial = a.Before == nil
	if after.Revision != nil {
		e.Revision = after.Revision.ID
	}
	if before.Revision != nil && before.Revision.ID != e.Revision {
		e.Previous = before.Revision.ID
	}
	split, placement := describeSplit(after.Split), describePolicy(after.Placement)
	moved := before.Revision != nil && placement != describePolicy(before.Placement)
	switch {
	case after.Revision == nil:
		e.Action = admin.ActionRemove
		return
	case a.ByRestore:
		e.Action, e.Detail = admin.ActionRollback, rolledBackByRestore
	case split != "" && split != describeSplit(before.Split):
		e.Action, e.Detail = admin.ActionSplit, split
		if before.Split == nil || before.Split.Candidate.ID != after.Split.Candidate.ID {
			e.Detail = joinParts(split, after.Split.Candidate.Note())
		}
	case before.Revision == nil && (a.NewRevision || !e.Partial), e.Previous != "" && a.NewRevision:
		e.Action, e.Detail = admin.ActionDeploy, after.Revision.Note()
	case e.Previous != "" && after.Revision.Created.Before(before.Revision.Created):
		e.Action = admin.ActionRollback
	case e.Previous == "" && before.Split != nil && after.Split == nil:
		e.Action, e.Detail = admin.ActionRollback, "ended the traffic split with "+string(before.Split.Candidate.ID)
	case e.Previous == "" && moved:
		e.Action, e.Detail = admin.ActionPlacement, placement
		return
	default:
		e.Action, e.Detail = admin.ActionPromote, after.Revision.Note()
	}
	if moved {
		e.Detail = joinParts(e.Detail, "new placement: "+placement)
	}
}

const rolledBackByRestore = "the restore ended a traffic split or a failed rollout"

// refineRestore corrects the entry of a restore that has only confirmed the live revision. The preceding record is gone by
// then, so only the earlier entries show that.
func (e *entry) refineRestore(entries []*entry) {
	if e.Detail != rolledBackByRestore {
		return
	}
	for _, earlier := range slices.Backward(entries) {
		if earlier.Function != e.Function || earlier.Revision == "" || earlier.Action == admin.ActionPlacement || !earlier.Time.Before(e.Time) {
			continue
		}
		if earlier.Revision == e.Revision && earlier.Action != admin.ActionSplit {
			e.Action, e.Detail = admin.ActionPromote, "the restore kept the live revision"
		}
		return
	}
}

// describeSplit returns "" for nil.
func describeSplit(s *perigee.Split) string {
	if s == nil {
		return ""
	}
	threshold := ""
	if s.MaxErrors != perigee.DefaultSplitMaxErrors {
		threshold = fmt.Sprintf("max errors %v%%", s.MaxErrors)
	}
	return joinParts(fmt.Sprintf("%v%% to %s", s.Percent, s.Candidate.ID), labeled("regions", s.Regions...), labeled("by", s.Key), threshold)
}

// describePolicy lists the rules that differ from their defaults, such as "residency eu, pin fra ams".
func describePolicy(p *perigee.Policy) string {
	if p == nil {
		return ""
	}
	var callers, warm []string
	for _, c := range p.Callers {
		callers = append(callers, strings.Join(c.From, "+")+":"+strings.Join(c.Run, "+"))
	}
	for _, place := range slices.Sorted(maps.Keys(p.Warm)) {
		warm = append(warm, fmt.Sprintf("%s=%d", place, p.Warm[place]))
	}
	limit := ""
	if p.Max > 0 {
		limit = strconv.Itoa(p.Max)
	}
	return cmp.Or(joinParts(
		labeled("residency", p.Residency...), labeled("pin", p.Pin...), labeled("pin_exempt", p.PinExempt...),
		labeled("forbid", p.Forbid...), labeled("callers", callers...),
		labeled("prefer", p.Prefer...), labeled("near", p.Near), labeled("warm", warm...),
		unlessDefault("survive", p.Survive, perigee.SurviveNode), labeled("max", limit),
		unlessDefault("on_unsatisfiable", p.OnUnsatisfiable, perigee.OnReject),
	), "no rules")
}

// describeToken lists the permissions that a token grants.
func describeToken(t *record.Token) string {
	role := string(t.Kind)
	if t.Scope.PlacementOnly {
		role = "placement"
	} else if t.Scope.Containers {
		role += "+containers"
	}
	return joinParts(labeled("role", role), labeled("region", string(t.Region)), labeled("functions", t.Scope.Functions...),
		labeled("hosts", t.Scope.Hosts...), labeled("placements", t.Scope.Placements...), labeled("accounts", t.Scope.Accounts...))
}

// labeled returns the label followed by the values, or "" if there are no values.
func labeled(label string, values ...string) string {
	if text := strings.Join(values, " "); text != "" {
		return label + " " + text
	}
	return ""
}

func unlessDefault(label, value, defaultValue string) string {
	if value == defaultValue {
		return ""
	}
	return labeled(label, value)
}

// joinParts joins the parts that are not empty.
func joinParts(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), ", ")
}

// Printable shortens a text for the field Detail of a change, and replaces its control characters.
func Printable(s string) string {
	if len(s) > maxTextBytes {
		s = strings.ToValidUTF8(s[:maxTextBytes], "") + "…"
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, s)
}
