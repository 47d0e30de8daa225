package startup

import (
	"regexp"
	"strings"
)

// step is one command of a shell line. Of a pipeline, or of alternatives joined with ||, words has only the first command.
type step struct {
	text  string
	words []word

	isBackground bool // it ends with &
}

type word struct {
	text       string // without quotes
	isComputed bool   // only a shell could tell the value, so text has the expression
}

func (w word) isOption() bool { return strings.HasPrefix(w.text, "-") }

var (
	// tokenPattern matches, in this order: space, a comment, a redirection, an operator, and a word.
	tokenPattern = regexp.MustCompile(`(?s)^(?:(?P<skipped>[ \t\r]+|\\\n|#[^\n]*|[\d&]?[<>]+&?[ \t]*[^\s;&|]*)` +
		`|(?P<operator>&&|\|\||[;&|\n])` +
		`|(?:` + wordPart + `)+|.)`)
	wordPartPattern = regexp.MustCompile(`(?s)` + wordPart)

	portPattern    = regexp.MustCompile(`\$(PORT\b|\{PORT(:?-\d*)?\})`)
	escapedPattern = regexp.MustCompile(`\\([\\"$])`)
)

// wordPart matches quoted text, a command substitution, an escaped character or plain text.
const wordPart = `'[^']*'|"(?:\\.|[^"\\])*"|\$\([^)]*\)|` + "`[^`]*`" + `|\\[^\n]|\$?[^\s;&|<>'"\\$` + "`" + `]+|\$`

// splitSteps splits a line as a POSIX shell does, but accepts any text. Of all variables, it only expands $PORT.
func splitSteps(line, port string) (steps []step) {
	var current step
	isFirstCommand := true
	endStep := func() {
		current.text = strings.TrimSpace(current.text)
		if len(current.words) > 0 {
			steps = append(steps, current)
		}
		current, isFirstCommand = step{}, true
	}

	for line != "" {
		m := tokenPattern.FindStringSubmatch(line)
		token, skipped, operator := m[0], m[1], m[2]
		line = line[len(token):]

		switch {
		case operator == "|" || operator == "||":
			isFirstCommand = false
		case operator != "":
			current.isBackground = operator == "&"
			endStep()
			continue
		case skipped == "" && isFirstCommand:
			current.words = append(current.words, parseWord(token, port))
		}
		current.text += token
	}

	endStep()
	return steps
}

func parseWord(token, port string) (w word) {
	for _, part := range wordPartPattern.FindAllString(token, -1) {
		switch part[0] {
		case '\'':
			w.text += part[1 : len(part)-1]
			continue
		case '\\':
			w.text += part[1:]
			continue
		case '"':
			part = part[1 : len(part)-1]
		}

		part = portPattern.ReplaceAllLiteralString(part, port)
		w.isComputed = w.isComputed || strings.ContainsAny(escapedPattern.ReplaceAllString(part, ""), "$`")
		w.text += escapedPattern.ReplaceAllString(part, "$1")
	}
	return w
}
