package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// maxRepeatedWarnings is the number of functions up to which the same problem is reported for each of them.
const maxRepeatedWarnings = 3

// These phrases mark an outage that is expected to end by itself.
const (
	electionPhrase  = "is changing its primary"
	uncertainPhrase = "may be unavailable"
)

// warnings returns the state problems of all functions. A problem that many functions share becomes one warning.
func (s *StateSurvey) warnings(now time.Time) (out []admin.Problem) {
	for id, report := range s.Reports {
		for _, text := range report.Warnings {
			p := stateProblem(admin.ProblemStateDegraded, admin.SeverityWarning, nil, text)
			p.Subject.Node = id
			if s.View.Observed.Nodes[id] != nil {
				p.Subject = nodeSubject(s.View.Observed.Nodes[id])
			}
			out = append(out, p)
		}
	}
	const subject, argument = "\x00", "\x01" // placeholders for the function's name
	type finding struct {
		text    string // with placeholders
		outage  bool
		cellsOf string // keeps the outages of each function's cells apart, so that the advice can name it
	}
	functions := map[finding][]string{}
	for _, key := range s.Groups("") {
		if _, ended := s.View.Desired.EndedPreviews[key.Function]; ended || key.AwaitsRestore(s.View) { // outageWarnings has the latter
			continue
		}
		name := key.String()
		h := s.Primary(name)
		if s.View.Desired.Functions[key.Function] == nil { // nothing uses the state of a removed function
			h.Trouble = ""
		}
		generalize := strings.NewReplacer("state of "+name, "state of "+subject,
			"state promote "+name, "state promote "+argument, "state reset "+name, "state reset "+argument, "state ls "+name, "state ls "+argument)
		if key.Cell != 0 { // these commands cover a function's cells, and all others must keep the name of the cell
			generalize = strings.NewReplacer("state of "+name, "state of "+subject,
				"state promote "+key.Function+"`", "state promote "+argument+"`",
				"state promote "+name+"`", "state promote "+argument+"`", "state ls "+name, "state ls "+argument)
		}
		for _, w := range append(h.Warnings, h.Trouble) {
			if w != "" {
				f := finding{text: generalize.Replace(w), outage: w == h.Trouble && !strings.Contains(w, electionPhrase) && !strings.Contains(w, uncertainPhrase)}
				if f.outage && key.Cell != 0 {
					f.cellsOf = key.Function
				}
				if f.outage {
					f.text += s.objectOutage(key)
				}
				functions[f] = append(functions[f], name)
			}
		}
	}
	for f, names := range functions {
		kind, severity := admin.ProblemStateDegraded, admin.SeverityWarning
		if f.outage {
			kind, severity = admin.ProblemStateUnavailable, admin.SeverityCritical
		}
		if (len(names) > maxRepeatedWarnings && strings.Contains(f.text, subject)) || !strings.ContainsAny(f.text, subject+argument) {
			function := "FUNCTION"
			if all := functionsOf(names); len(all) == 1 {
				function = all[0]
			}
			out = append(out, stateProblem(kind, severity, names, strings.NewReplacer(subject, Abbreviate(names), argument, function).Replace(f.text)))
			continue
		}
		for _, name := range names {
			text := strings.NewReplacer(subject, name, argument, group.KeyNamed(name).Function).Replace(f.text)
			if f.outage && strings.Contains(f.text, "state promote") {
				text += s.survivorAge(name, now)
			}
			out = append(out, stateProblem(kind, severity, []string{name}, text))
		}
	}
	out = slices.Concat(out, s.ForkProblems(""), s.restoreProblems(), s.repairProblems(), s.FullProblems(""), s.noRoomProblems(), s.removedProblems())
	slices.SortFunc(out, func(a, b admin.Problem) int { return cmp.Compare(a.Message, b.Message) })
	return out
}

// repairProblems reports the replicas that nodes have recently discarded, even if they have been copied again.
func (s *StateSurvey) repairProblems() (out []admin.Problem) {
	for id, report := range s.Reports {
		for _, r := range report.Repairs {
			cause, next := "it was older than the writes that it had acknowledged", "find out whether its data directory was restored, or its disk loses synced writes"
			if r.Damage != "" {
				cause, next = r.Damage, "check that node's disk and memory, and replace the node if this happens again"
			}
			p := stateProblem(admin.ProblemStateRepaired, admin.SeverityWarning, []string{r.Name}, fmt.Sprintf(
				"%s discarded its replica of the state of %s at %s, to be copied again from another node, because %s: %s; this warning ends after an hour",
				id, r.Name, r.At.Format(time.RFC3339), cause, next))
			p.Since = r.At
			out = append(out, p)
		}
	}
	return out
}

// FullProblems reports the stores of a function, or of all if function is "", that are nearly full.
func (s *StateSurvey) FullProblems(function string) (out []admin.Problem) {
	for _, report := range s.Reports {
		for name, r := range replicasOf(report) {
			for _, text := range r.Full {
				if function == "" || function == name {
					out = append(out, stateProblem(admin.ProblemStateFull, admin.SeverityWarning, []string{name}, text))
				}
			}
		}
	}
	return out
}

// noRoomProblems reports the replicas that are missing because they do not fit on a disk.
func (s *StateSurvey) noRoomProblems() (out []admin.Problem) {
	for _, report := range s.Reports {
		for name, r := range replicasOf(report) {
			for _, lack := range r.NoRoom {
				text := fmt.Sprintf("the state of %s is not copied to %s, because %v: free space there, or join another allowed node", name, lack.Node, lack)
				out = append(out, stateProblem(admin.ProblemStateNoRoom, admin.SeverityWarning, []string{name}, text))
			}
		}
	}
	return out
}

// removedProblems reports the stores with data that are waiting for their deletion.
func (s *StateSurvey) removedProblems() (out []admin.Problem) {
	for _, report := range s.Reports {
		for name, r := range replicasOf(report) {
			for _, text := range r.Removed {
				out = append(out, stateProblem(admin.ProblemStateRemoved, admin.SeverityInfo, []string{name}, text))
			}
		}
	}
	return out
}

// survivorAge says how old the copy is that a promotion would choose, or returns "" if that is unknown.
func (s *StateSurvey) survivorAge(function string, now time.Time) string {
	id := s.IntactCopy(function)
	if confirmed := s.ReplicaOn(id, function).Confirmed; !confirmed.IsZero() {
		return fmt.Sprintf("; the copy on %s was last known to be up to date %v ago", id, max(0, now.Sub(confirmed)).Round(time.Second))
	}
	return ""
}

// stateProblem returns a problem with the state of any number of functions or cells, which are sorted.
func stateProblem(kind admin.ProblemKind, severity admin.Severity, groups []string, message string) admin.Problem {
	functions := functionsOf(groups)
	if len(functions) == 1 {
		return functionProblem(kind, severity, functions[0], "perigee state ls", message)
	}
	return admin.Problem{
		Kind:      kind,
		Severity:  severity,
		Functions: functions,
		Message:   message,
		Command:   "perigee state ls",
	}
}

func functionsOf(sortedGroups []string) (functions []string) {
	for _, name := range sortedGroups {
		functions = append(functions, group.KeyNamed(name).Function)
	}
	return slices.Compact(functions)
}

// Abbreviate lists the first few names and counts the rest.
func Abbreviate(names []string) string {
	if more := len(names) - maxRepeatedWarnings; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxRepeatedWarnings], ", "), more)
	}
	return strings.Join(names, ", ")
}

// lostVoters says what has happened to each replica that cannot vote, such as "a is down and b was removed".
func (s *StateSurvey) lostVoters(r *perigee.Replication, function string) string {
	var causes []string
	for _, c := range r.Replicas {
		switch local := s.ReplicaOn(c.Node, function); {
		case !c.Voter || s.canVote(c.Node, function):
		case s.View.Desired.Revoked[c.Node]:
			causes = append(causes, fmt.Sprintf("%s was removed", c.Node))
		case !s.isUp(c.Node):
			causes = append(causes, fmt.Sprintf("%s is down", c.Node))
		case local.Abstains:
			causes = append(causes, fmt.Sprintf("%s was started from an old copy of its disk", c.Node))
		case local.Damaged:
			causes = append(causes, fmt.Sprintf("%s has a damaged copy", c.Node))
		case local.Faulty:
			causes = append(causes, fmt.Sprintf("%s cannot write to its disk", c.Node))
		default:
			causes = append(causes, fmt.Sprintf("%s has lost its copy", c.Node))
		}
	}
	slices.Sort(causes)
	return strings.Join(causes, " and ")
}
