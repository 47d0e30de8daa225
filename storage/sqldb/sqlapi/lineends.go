package sqlapi

import (
	"regexp"
	"strings"
)

// quoteOrComment matches from left to right, so dashes within quotes or a block comment start no comment.
var quoteOrComment = regexp.MustCompile("`[^`]*`" + `|'[^']*'|"[^"]*"|\[[^\]]*\]|(?s:/\*.*?\*/)|--[^\r\n]*\r?\n?`)

// EndCommentsAtCR prepares the text of a file for SQLite, which ends a comment only at a line feed. If lines end with a
// carriage return alone, the first comment would hide the rest of the file. Quoted text is not changed.
func EndCommentsAtCR(script string) string {
	if strings.Count(script, "\r") == strings.Count(script, "\r\n") {
		return script
	}

	return quoteOrComment.ReplaceAllStringFunc(script, func(match string) string {
		if comment, ok := strings.CutSuffix(match, "\r"); ok {
			return comment + "\n"
		}
		return match
	})
}
