// Package dotenv parses .env and .dev.vars files.
//
// The format has no specification. For every entry that this package accepts, the value is the one that Node's dotenv
// package returns. It rejects the entries on which common tools disagree, such as those with ${NAME}, because a wrong
// secret is hard to notice. Errors never contain values.
package dotenv

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// MaxBytes is the size limit of a file.
const MaxBytes = 1 << 20

// Entry is one assignment.
type Entry struct {
	Name, Value string
	Line        int
}

var (
	assignmentPattern = regexp.MustCompile(`^(?:export[ \t]+)?([\w.-]+)[ \t]*=`)
	namePattern       = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	expansionPattern  = regexp.MustCompile(`\$[A-Za-z_{(]`)
)

// Parse returns the valid entries of a file in order, and a problem for each invalid one. The file name is only used in
// problems.
func Parse(file string, content []byte) (entries []Entry, problems strict.Problems) {
	if len(content) > MaxBytes {
		return nil, strict.Problems{{File: file, Text: fmt.Sprintf("the file is larger than the limit of %d MiB", MaxBytes>>20)}}
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(strict.NormalizeEncoding(content)))
	if !utf8.ValidString(text) || strings.ContainsAny(text, "\x00\u2028\u2029") {
		return nil, strict.Problems{{File: file, Text: "the file is not plain UTF-8 text: save it as UTF-8, and encode binary values, for example as base64"}}
	}
	first, conflicting := map[string]Entry{}, map[string]bool{}
	for line := 1; text != ""; {
		e, rest, err := parseEntry(text)
		e.Line = line
		switch earlier, seen := first[e.Name]; {
		case e.Name == "" && err == nil:
		case err == nil && !seen:
			first[e.Name], entries = e, append(entries, e)
		case err == nil && earlier.Value != e.Value:
			err = fmt.Errorf("line %d sets this name to another value: remove one of them", earlier.Line)
		}
		if err != nil {
			conflicting[e.Name] = true
			problems = append(problems, strict.Problem{File: file, Line: line, Column: 1, Key: e.Name, Text: err.Error()})
		}
		line, text = line+strings.Count(text[:len(text)-len(rest)], "\n"), rest
	}
	return slices.DeleteFunc(entries, func(e Entry) bool { return conflicting[e.Name] }), problems
}

// parseEntry parses the entry at the start of text. The name is empty for a blank line or a comment.
func parseEntry(text string) (e Entry, rest string, err error) {
	text = strings.TrimLeft(text, " \t")
	line, rest, _ := strings.Cut(text, "\n")
	if line == "" || line[0] == '#' {
		return e, rest, nil
	}
	match := assignmentPattern.FindStringSubmatch(line)
	if match == nil {
		return e, rest, errors.New("expected NAME=VALUE: if this line continues a value, put the whole value in quotes")
	}
	if value := strings.TrimLeft(text[len(match[0]):], " \t"); value != "" && strings.ContainsRune("'\"`", rune(value[0])) {
		e.Value, rest, err = parseQuoted(value)
	} else {
		e.Value, err = parseUnquoted(line[len(match[0]):])
	}
	if !namePattern.MatchString(match[1]) {
		return e, rest, errors.New("invalid name: use letters, digits and _, and do not start with a digit")
	}
	e.Name = match[1]
	return e, rest, err
}

var errExpansion = errors.New("the value contains $ followed by a name, which some tools replace and Perigee does not: write the final value, in single quotes if it contains $")

func parseUnquoted(text string) (string, error) {
	before, _, commented := strings.Cut(text, "#")
	value := strings.Trim(before, " \t")
	switch {
	case commented && before == strings.TrimRight(before, " \t"):
		return "", errors.New("# may start a comment or be part of the value: put the value in single quotes, or a space before the comment")
	case expansionPattern.MatchString(value):
		return "", errExpansion
	case strings.HasSuffix(value, `\`):
		return "", errors.New("the value ends with a backslash, which some tools treat as a line continuation: put the value in quotes")
	case value != strings.TrimFunc(value, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' }):
		return "", errors.New("the value starts or ends with an invisible character: remove it, or put the value in quotes")
	}
	return value, nil
}

// parseQuoted parses a value that starts with a quote, and the rest of its last line.
func parseQuoted(text string) (value, rest string, err error) {
	quote, escaped := text[:1], false
	end := 0
	for {
		i := strings.Index(text[end+1:], quote)
		if i < 0 { // the following lines may be part of the value, so they cannot be used
			return "", "", fmt.Errorf("the closing %s is missing or follows a backslash", quote)
		}
		end += 1 + i
		if text[end-1] != '\\' {
			break
		}
		escaped = true
	}
	value = text[1:end]
	after, rest, _ := strings.Cut(text[end+1:], "\n")
	switch after = strings.TrimLeft(after, " \t"); {
	case escaped:
		return "", rest, fmt.Errorf(`tools disagree on the meaning of \%s: enclose the value in another kind of quotes, and remove the backslash`, quote)
	case after != "" && after[0] != '#':
		return "", rest, fmt.Errorf("there is text after the closing %s: enclose the value in a kind of quotes that it does not contain", quote)
	case quote != `"`:
		return value, rest, nil
	case expansionPattern.MatchString(value):
		return "", rest, errExpansion
	}
	if value = strings.NewReplacer(`\n`, "\n", `\r`, "\r").Replace(value); strings.Contains(value, `\`) {
		return "", rest, errors.New(`tools disagree on backslashes in double quotes, except in \n and \r: use single quotes, which keep every character`)
	}
	return value, rest, nil
}

// IsFile reports whether a path has the name of a file with local variables, such as .env or .dev.vars.staging.
// Templates such as .env.example and source files such as .env.ts do not count.
func IsFile(path string) bool {
	name := strings.ToLower(filepath.Base(path))
	for _, base := range []string{".env", ".dev.vars"} {
		if name == base || strings.HasPrefix(name, base+".") {
			return !slices.Contains(strings.Fields(".example .sample .template .js .mjs .cjs .ts .mts .cts"), filepath.Ext(name))
		}
	}
	return false
}
