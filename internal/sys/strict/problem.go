package strict

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
)

// Problem is a validation error, with its position in a file if known.
type Problem struct {
	File   string // "" = unknown
	Line   int    // from 1; 0 = unknown
	Column int    // in bytes, from 1
	Key    string // path of the key, like "placement.pin[1]"; "" = the whole file
	Text   string // what is wrong, the rule, and what to do
}

// Error returns "file:line:column: key: text", without the parts that are unknown.
func (p Problem) Error() string {
	var b strings.Builder
	if p.File != "" {
		b.WriteString(p.File)
		if p.Line > 0 {
			fmt.Fprintf(&b, ":%d:%d", p.Line, p.Column)
		}
		b.WriteString(": ")
	}
	if p.Key != "" {
		b.WriteString(truncate.WithEllipsis(p.Key, maxQuotedKeyBytes) + ": ")
	}
	b.WriteString(truncate.WithEllipsis(p.Text, maxMessageBytes))
	return b.String()
}

// Length limits, in bytes, for user input quoted in errors.
const (
	maxQuotedKeyBytes = 120
	maxMessageBytes   = 600
)

// Problems is an error that holds one or more problems in file order.
type Problems []Problem

// maxProblemsShown limits the problems listed in an error. A longer list is usually one mistake repeated.
const maxProblemsShown = 20

// Add appends a problem for the given key.
func (ps *Problems) Add(key, format string, args ...any) {
	*ps = append(*ps, Problem{Key: key, Text: fmt.Sprintf(format, args...)})
}

// Err returns the list as an error, or nil if it is empty.
func (ps Problems) Err() error {
	if len(ps) == 0 {
		return nil
	}
	return ps
}

// Error lists up to maxProblemsShown problems, one per line.
func (ps Problems) Error() string {
	lines := make([]string, 0, maxProblemsShown+1)
	for i, p := range ps {
		if i == maxProblemsShown {
			lines = append(lines, fmt.Sprintf("and %d more", len(ps)-maxProblemsShown))
			break
		}
		lines = append(lines, p.Error())
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the problems one by one.
func (ps Problems) Unwrap() []error {
	errs := make([]error, len(ps))
	for i, p := range ps {
		errs[i] = p
	}
	return errs
}
