package command

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Parse splits a command line into commands and their words, as a POSIX shell does. It understands quotes, backslashes
// and &&. Any other shell syntax is an error, because no shell runs the commands.
func Parse(line string) (commands [][]string, err error) {
	if strings.ContainsRune(line, 0) {
		return nil, errors.New("the command contains a NUL byte: remove it")
	}

	var words []string
	var word []byte
	var quote byte
	inWord := false
	endWord := func() {
		if inWord {
			words = append(words, string(word))
		}
		word, inWord = word[:0], false
	}

	line = strings.TrimSpace(line)
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case quote != 0 && c == quote:
			quote = 0
		case quote == '\'':
			word = append(word, c)
		case c == '\\' && i+1 < len(line) && isEscapable(line[i+1], quote):
			i++
			if line[i] != '\n' { // an escaped newline only continues the line
				word, inWord = append(word, line[i]), true
			}
		case c == '$' || c == '`':
			return nil, shellSyntaxError(c)
		case quote != 0:
			word = append(word, c)
		case c == '\'' || c == '"':
			quote, inWord = c, true
		case c == ' ' || c == '\t':
			endWord()
		case strings.HasPrefix(line[i:], "&&"):
			endWord()
			commands, words, i = append(commands, words), nil, i+1
		case strings.IndexByte("&|;<>()*?\n", c) >= 0, !inWord && (c == '#' || c == '~'):
			return nil, shellSyntaxError(c)
		default:
			word, inWord = append(word, c), true
		}
	}

	if quote != 0 {
		return nil, fmt.Errorf("the quote %c is not closed", quote)
	}
	endWord()
	commands = append(commands, words)

	for _, words := range commands {
		if len(words) == 0 {
			return nil, errors.New("a command is empty")
		}
		if assignmentPattern.MatchString(words[0]) {
			return nil, fmt.Errorf("%.40q sets a variable, which needs a shell: set it under [env]", words[0])
		}
	}
	return commands, nil
}

// isEscapable reports whether a backslash escapes c. Within double quotes, it escapes only a few characters.
func isEscapable(c, quote byte) bool {
	return quote == 0 || strings.IndexByte("\"\\$`\n", c) >= 0
}

var assignmentPattern = regexp.MustCompile(`^\w+=`)

// CheckForContainer is like Parse for an image, which usually has a shell. Its error has the line that uses that shell.
func CheckForContainer(line string) error {
	_, err := Parse(line)
	if err == nil || !strings.Contains(err.Error(), "needs a shell") {
		return err
	}
	return fmt.Errorf("the command needs a shell: if the image has one, write release = %q", Join([]string{"sh", "-c", strings.TrimSpace(line)}))
}

func shellSyntaxError(c byte) error {
	return fmt.Errorf("%q needs a shell, which functions do not have: put it in single quotes, join commands with &&, or move the logic into a script", c)
}

// plainWordPattern matches names of programs and subcommands.
var plainWordPattern = regexp.MustCompile(`^[\w./:@-]{1,80}$`)

// Summary describes a command for the history, which every node stores. Arguments may be passwords or personal data, so
// it keeps only the words that select the program and its subcommand.
func Summary(args []string) string {
	selectsNextWord := func(word string) bool {
		return strings.HasPrefix(word, "python") || slices.Contains(strings.Fields("-m node tsx npm yarn pnpm run manage.py django django-admin flask db alembic"), path.Base(word))
	}
	selectsCommand := func(i int) bool {
		return plainWordPattern.MatchString(args[i]) && (i == 0 || selectsNextWord(args[i-1]))
	}

	n := 0
	for n < len(args) && selectsCommand(n) {
		n++
	}
	if n < len(args) {
		return strings.Join(append(args[:n:n], "…"), " ")
	}
	return strings.Join(args, " ")
}

// Join returns a command line that Parse splits into the given words.
func Join(words []string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if !plainWordPattern.MatchString(word) {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}
