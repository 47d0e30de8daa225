package gossip

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Rule identifies the validation check that a record failed. Callers map it to a status code.
type Rule string

// The rules, in the order in which they are checked.
const (
	RuleShape     Rule = "shape"     // not a well-formed record of this cluster
	RuleEpoch     Rule = "epoch"     // the record's epoch was superseded by a restore
	RuleClock     Rule = "clock"     // the timestamp is in the future, or this node's clock is skewed
	RuleAuthor    Rule = "author"    // the key is unknown, possibly because it has not replicated yet
	RuleSignature Rule = "signature" // the signature is invalid
	RuleRight     Rule = "right"     // the key may not write records of this kind
	RuleScope     Rule = "scope"     // the function or host is outside the key's scope
	RuleRevoked   Rule = "revoked"   // the key or node was revoked
	RuleExpired   Rule = "expired"   // the token has expired
	RuleUsed      Rule = "used"      // the token or node name was already used
	RuleManifest  Rule = "manifest"  // the manifest is invalid
	RuleReference Rule = "reference" // a referenced record is missing or does not match
	RuleStorage   Rule = "storage"   // the log could not be written, or the state is full
	RuleRestart   Rule = "restart"   // another process has taken over the state directory; see Freeze
)

// RefusedError explains why a record was rejected. No record of the same submission was stored, unless the text says
// otherwise.
type RefusedError struct {
	Rule   Rule
	Record perigee.Digest
	Text   string // the problem and its remedy
	Err    error  // the cause; may be nil
}

// Error returns the text, followed by the cause if there is one.
func (e *RefusedError) Error() string {
	if e.Err != nil {
		return fmt.Sprintf("%s: %v", e.Text, e.Err)
	}
	return e.Text
}

// Unwrap returns the cause.
func (e *RefusedError) Unwrap() error { return e.Err }

// RuleOf returns the Rule of the RefusedError in err's chain, or "" if there is none.
func RuleOf(err error) Rule {
	if r, ok := errors.AsType[*RefusedError](err); ok {
		return r.Rule
	}
	return ""
}

// ErrForeign is returned by New when the directory holds the state of another cluster.
var ErrForeign = errors.New("the state directory belongs to another cluster")

func newRefusedError(rule Rule, format string, args ...any) *RefusedError {
	return &RefusedError{Rule: rule, Text: fmt.Sprintf(format, args...)}
}

// The methods below return copies, because all readers of an authState share its errors.

func (e *RefusedError) withCause(err error) *RefusedError {
	c := *e
	c.Err = err
	return &c
}

func (e *RefusedError) withRecord(id perigee.Digest) *RefusedError {
	c := *e
	c.Record = id
	return &c
}

func (e *RefusedError) withSuffix(text string) *RefusedError {
	c := *e
	c.Text += text
	return &c
}

// formatPatterns formats scope patterns for an error message.
func formatPatterns(patterns []string) string { return strings.Join(patterns, ", ") }

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05.000 MST") }
