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

// ownProblemWithParts returns a warning about this node.
func (s *Snapshot) ownProblemWithParts(kind admin.ProblemKind, command string, m scopedText) admin.Problem {
	p := s.ownProblems(kind, admin.SeverityWarning, command, []string{m.format(func(string) bool { return true })})[0]
	p.Parts = m
	return p
}

// restrictParts formats a problem's message again for a scoped key.
func restrictParts(p *admin.Problem, inScope func(function string) bool) {
	if p.Parts != nil {
		p.Message, p.Parts = scopedText(p.Parts).format(inScope), nil
	}
}
