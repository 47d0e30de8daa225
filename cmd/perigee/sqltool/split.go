package sqltool

import (
	"bufio"
	"bytes"
	"io"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// statement is one SQL statement of a script, without the comments before it.
type statement struct {
	sql  string
	line int // on which it starts, from 1
}

// splitter finds the ends of statements in lines of text. Like sqlite3_complete, it knows only quotes, comments and
// triggers, whose bodies contain semicolons. The zero value is ready for use.
type splitter struct {
	text  strings.Builder // the unfinished statement
	lines int             // read so far
	first int             // line of the unfinished statement; 0 if there is none
	until string          // the end of the open quote or comment
	state splitState
}

type splitState int

const (
	atStart splitState = iota
	inStatement
	afterExplain
	afterCreate
	inTrigger
	afterTriggerSemicolon
	afterTriggerEnd
)

// idle reports whether the next line is outside of any statement or comment.
func (s *splitter) idle() bool { return s.first == 0 && s.until == "" }

// feed adds a line, including its line break, and returns the statements that it completes.
func (s *splitter) feed(line string) (complete []statement) {
	s.lines++
	for line != "" {
		if s.until == "" && strings.HasPrefix(line, "--") {
			line = sqlapi.EndCommentsAtCR(line)
		}
		n, token := s.scan(line)
		if token != "" && s.first == 0 && token != ";" {
			s.first = s.lines
		}
		if s.first != 0 {
			s.text.WriteString(line[:n])
		}
		line = line[n:]
		if token != "" && s.advance(token) {
			complete = append(complete, s.flush()...)
		}
	}
	return complete
}

// flush returns the unfinished statement, if there is one, and forgets it.
func (s *splitter) flush() (rest []statement) {
	if s.first != 0 {
		rest = []statement{{s.text.String(), s.first}}
	}
	*s = splitter{lines: s.lines}
	return rest
}

// scan returns the length of the next piece of a line. token is "" for spaces, comments and the inside of quotes.
func (s *splitter) scan(line string) (n int, token string) {
	switch c := line[0]; {
	case s.until != "":
		if n = strings.Index(line, s.until); n < 0 {
			return len(line), ""
		}
		n, s.until = n+len(s.until), ""
		return n, ""
	case c == ' ' || (c >= '\t' && c <= '\r'):
		return 1, ""
	case strings.HasPrefix(line, "--"):
		return len(line), ""
	case strings.HasPrefix(line, "/*"):
		s.until = "*/"
		return 2, ""
	case c == '\'' || c == '"' || c == '`':
		s.until = line[:1]
	case c == '[':
		s.until = "]"
	}
	for n < len(line) && isWordByte(line[n]) {
		n++
	}
	n = max(n, 1)
	return n, line[:n]
}

func isWordByte(c byte) bool {
	return c >= 0x80 || c == '_' || c == '$' || (c >= '0' && c <= '9') || (c|0x20 >= 'a' && c|0x20 <= 'z')
}

// advance reports whether a token ends the statement.
func (s *splitter) advance(token string) bool {
	is := func(keyword string) bool { return strings.EqualFold(token, keyword) }
	switch state := s.state; {
	case token == ";" && (state == inTrigger || state == afterTriggerSemicolon):
		s.state = afterTriggerSemicolon
	case token == ";":
		return true
	case state == afterTriggerSemicolon && is("end"):
		s.state = afterTriggerEnd
	case state >= inTrigger, state == afterCreate && is("trigger"):
		s.state = inTrigger
	case state == atStart && is("explain"), state == afterExplain && (is("query") || is("plan")):
		s.state = afterExplain
	case (state == atStart || state == afterExplain) && is("create"), state == afterCreate && (is("temp") || is("temporary")):
		s.state = afterCreate
	default:
		s.state = inStatement
	}
	return false
}

// readScriptLine is like ReadString for a line that ends with LF, CRLF or CR.
func readScriptLine(in *bufio.Reader) (string, error) {
	var line strings.Builder
	for afterCR := false; ; {
		next, err := in.Peek(1)
		if err != nil || (afterCR && next[0] != '\n') {
			return line.String(), err
		}

		// Neither call can fail, because the text is buffered.
		text, _ := in.Peek(in.Buffered())
		if i := bytes.IndexAny(text, "\r\n"); i >= 0 {
			text = text[:i+1]
		}
		line.Write(text)
		last := text[len(text)-1]
		_, _ = in.Discard(len(text))

		if last == '\n' {
			return line.String(), nil
		}
		afterCR = last == '\r'
	}
}

// eachStatement calls f for the statements of a script. terminated is false for a last one without a semicolon.
func eachStatement(script io.Reader, f func(s statement, terminated bool) error) error {
	in := bufio.NewReader(strict.NewTextReader(script))
	for split := new(splitter); ; {
		line, end := readScriptLine(in)
		if end != nil && end != io.EOF {
			return end
		}
		for _, s := range split.feed(line) {
			if err := f(s, true); err != nil {
				return err
			}
		}
		if end == nil {
			continue
		}
		if rest := split.flush(); len(rest) > 0 {
			return f(rest[0], false)
		}
		return nil
	}
}
