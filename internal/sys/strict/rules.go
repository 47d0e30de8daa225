package strict

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
)

// Rule says what to do about a key in the configuration of another tool. It is Accepted, Ignored, Rejected, a Table or
// a Choice.
type Rule interface{ isRule() }

// Accepted is the rule for a key that is understood or has no effect on the program, whatever its value holds.
var Accepted Rule

// Ignored is the rule for a key that gets a warning. The text says what to do instead.
type Ignored string

// Rejected is the rule for a key that is an error. The text completes a sentence that starts with the key.
type Rejected string

// Table is the rule for a table or a list of tables. Each entry applies to several keys, separated by spaces. The entry
// "*" applies to all other keys, which otherwise get a warning. The caller checks values of other types.
type Table map[string]Rule

// Choice selects a rule by the key's value. For a list, it is called with each item.
type Choice func(value any) Rule

func (Ignored) isRule()  {}
func (Rejected) isRule() {}
func (Table) isRule()    {}
func (Choice) isRule()   {}

// unknownKey applies to the keys that a Table does not list.
const unknownKey Ignored = "docs/reference/platforms.md lists the supported keys"

// With returns a table with the entries of both tables, which must not list the same key.
func (t Table) With(other Table) Table {
	merged := maps.Clone(t)
	maps.Copy(merged, other)
	return merged
}

// Lookup returns the rule for a key, and whether the table lists it.
func (t Table) Lookup(key string) (rule Rule, listed bool) {
	for names, rule := range t {
		if slices.Contains(strings.Fields(names), key) {
			return rule, true
		}
	}
	if rule, ok := t["*"]; ok {
		return rule, false
	}
	return unknownKey, false
}

// CheckKeys applies a rule to a decoded JSON, TOML or YAML document. It returns one warning for all keys with the same
// advice, and an error that names the rejected keys. Keys with empty values are skipped.
func CheckKeys(file string, document any, rule Rule) (warnings []string, err error) {
	c := keyChecker{ignored: map[Ignored][]string{}}
	c.check("", document, rule)
	for advice, paths := range c.ignored {
		verb := "is"
		if len(paths) > 1 {
			verb = "are"
		}
		warnings = append(warnings, fmt.Sprintf("%s: %s %s ignored: %s", file, strings.Join(paths, ", "), verb, advice))
	}
	slices.Sort(warnings)
	for _, text := range c.rejected[:min(len(c.rejected), maxProblemsShown)] {
		err = errors.Join(err, fmt.Errorf("%s: %s", file, text))
	}
	return warnings, err
}

type keyChecker struct {
	ignored  map[Ignored][]string // paths by advice
	rejected []string
}

func (c *keyChecker) check(path string, value any, rule Rule) {
	if rule == nil || IsEmpty(value) {
		return
	}
	switch rule := rule.(type) {
	case Ignored:
		c.ignored[rule] = append(c.ignored[rule], path)
	case Rejected:
		c.rejected = append(c.rejected, path+" "+string(rule))
	case Choice:
		if !c.checkItems(path, value, rule) {
			c.check(path, value, rule(value))
		}
	case Table:
		c.checkItems(path, value, rule)
		table, _ := value.(map[string]any)
		for _, key := range slices.Sorted(maps.Keys(table)) {
			child, _ := rule.Lookup(key)
			c.check(strings.TrimPrefix(path+"."+truncate.WithEllipsis(key, maxQuotedKeyBytes), "."), table[key], child)
		}
	}
}

// checkItems applies a rule to the items of a list, and reports whether the value is a list.
func (c *keyChecker) checkItems(path string, value any, rule Rule) bool {
	items, isList := value.([]any)
	for i, item := range items {
		c.check(fmt.Sprintf("%s[%d]", truncate.WithEllipsis(path, maxMessageBytes), i), item, rule)
	}
	return isList
}

// ListOf returns the items of a decoded value that is written either as a list, or as its only item.
func ListOf(value any) []any {
	if list, ok := value.([]any); ok || value == nil {
		return list
	}
	return []any{value}
}

// TextsOf is like ListOf, but formats each item as text.
func TextsOf(value any) (texts []string) {
	for _, item := range ListOf(value) {
		texts = append(texts, fmt.Sprint(item))
	}
	return texts
}

// IsEmpty reports whether a decoded value contains nothing but nulls and empty lists and tables.
func IsEmpty(value any) bool {
	switch v := value.(type) {
	case map[string]any:
		for _, item := range v {
			if !IsEmpty(item) {
				return false
			}
		}
		return true
	case []any:
		return !slices.ContainsFunc(v, func(item any) bool { return !IsEmpty(item) })
	}
	return value == nil
}
