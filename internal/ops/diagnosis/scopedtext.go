package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
)

// scopedText is the message of a node's problem that names functions. Its parts say which function they concern, so what a scoped
// key sees does not depend on their wording.
type scopedText []admin.MessagePart

// kindsWithParts lists the kinds whose messages name functions although their subject is a node.
var kindsWithParts = []admin.ProblemKind{
	admin.ProblemCPUSaturated,
	admin.ProblemMemorySaturated,
	admin.ProblemOutboundSaturated,
	admin.ProblemDiskSpace,
	admin.ProblemHistoryShortened,
}

// publicText returns text that every key may see.
func publicText(format string, args ...any) scopedText {
	return scopedText{{Text: fmt.Sprintf(format, args...)}}
}

// functionText returns a noun phrase that only the keys of a function may see.
func functionText(function, phrase string) scopedText {
	return scopedText{{Text: phrase, Function: function}}
}

func (m scopedText) then(more ...scopedText) scopedText {
	return slices.Concat(m, slices.Concat(more...))
}

// format returns the text for a key.
func (m scopedText) format(inScope func(function string) bool) string {
	var b strings.Builder
	for _, part := range m {
		if part.Function == "" || inScope(part.Function) {
			b.WriteString(part.Text)
		} else {
			b.WriteString("a function outside your scope")
		}
	}
	return b.String()
}

// ownProblemWithParts returns a warning about this node. Its kind must be in kindsWithParts.
func (s *Snapshot) ownProblemWithParts(kind admin.ProblemKind, command string, m scopedText) admin.Problem {
	p := s.ownProblems(kind, admin.SeverityWarning, command, []string{m.format(func(string) bool { return true })})[0]
	p.Parts = m
	return p
}

// restrictParts formats a problem's message again for a scoped key.
func restrictParts(p *admin.Problem, inScope func(function string) bool) {
	switch {
	case p.Parts != nil:
		p.Message, p.Parts = scopedText(p.Parts).format(inScope), nil
	case slices.Contains(kindsWithParts, p.Kind): // it is from a node of an earlier release
		p.Message = fmt.Sprintf("%s has the problem %s, whose details need an operator key until that node is upgraded", p.Subject.Node, p.Kind)
	}
}
