// Package bookmark names the writes that a local read must see. A Position is a point in the history of one function's
// state. A Set has the positions that one client request depends on, and follows it through calls between functions.
//
// A position only ever makes a read wait or go to the primary, so it needs no protection against forgery.
package bookmark

import (
	"cmp"
	"math"
	"strconv"
	"strings"
)

// Position is an entry in the log of a function's Raft group. A later group replaces the earlier ones, and has all their
// writes that still exist.
type Position struct{ Group, Index uint64 }

// Unknown is a position that no copy reaches, so it sends a read to the primary.
var Unknown = Position{math.MaxUint64, math.MaxUint64}

// String returns the text for Parse.
func (p Position) String() string {
	return strconv.FormatUint(p.Group, 36) + "-" + strconv.FormatUint(p.Index, 36)
}

// Parse returns Unknown for invalid text.
func Parse(text string) Position {
	first, second, _ := strings.Cut(text, "-")
	group, errGroup := strconv.ParseUint(first, 36, 64)
	index, errIndex := strconv.ParseUint(second, 36, 64)
	if errGroup != nil || errIndex != nil {
		return Unknown
	}
	return Position{group, index}
}

// Before reports whether a copy at p lacks writes that other stands for.
func (p Position) Before(other Position) bool {
	return cmp.Or(cmp.Compare(p.Group, other.Group), cmp.Compare(p.Index, other.Index)) < 0
}

// Later returns the position that includes both.
func Later(a, b Position) Position {
	if a.Before(b) {
		return b
	}
	return a
}
