package sqlapi

import (
	"iter"
	"strings"
)

// Traits says what SQL may do, judging by its keywords. They decide how a call is routed and whether it is repeated. They
// are no safeguard: SQLite's own verdict on each statement is checked against them.
type Traits struct {
	Verb     string // the first keyword, in upper case
	Count    int    // statements
	Writes   bool   // it may change the database, or needs the write lock
	Controls bool   // it begins or ends a transaction or a savepoint
	Commits  bool   // it contains COMMIT, END or RELEASE
	Partial  bool   // it contains ROLLBACK TO
	Pragma   bool
	Defers   bool // it contains BEGIN DEFERRED
	Locks    bool // it needs the write lock for another reason than that
}

// Traits returns the combined traits of the statements.
func (r *Request) Traits() (t Traits) {
	if r.Describe {
		return t
	}
	for _, s := range r.Statements {
		t.Add(s.SQL)
	}
	return t
}

// OnlyBegins reports whether the SQL does nothing but open a transaction.
func (t Traits) OnlyBegins() bool {
	return t.Count == 1 && (t.Verb == "BEGIN" || t.Verb == "SAVEPOINT")
}

// Add adds the statements of a script.
func (t *Traits) Add(script string) {
	var verb, previous, beforePrevious string
	position, inTrigger, lockedBefore := 0, false, false

	for token := range tokens(script) {
		is := func(keyword string) bool { return strings.EqualFold(token, keyword) }
		position++
		switch {
		case token == ";":
			if !inTrigger || endsTrigger(beforePrevious, previous) {
				position, inTrigger = 0, false
			}
		case position == 1:
			verb, lockedBefore = strings.ToUpper(token), t.Locks
			t.addVerb(verb)
		case verb == "CREATE" && startsTrigger(previous, token):
			inTrigger = true
		case verb == "BEGIN" && position == 2 && is("DEFERRED"):
			t.Defers, t.Locks = true, lockedBefore
		case verb == "ROLLBACK" && is("TO"):
			t.Partial = true
		case verb == "WITH" && isKeyword(token, "INSERT", "UPDATE", "DELETE", "INTO"),
			verb == "PRAGMA" && pragmaWrites(previous, token):
			t.Writes, t.Locks = true, true
		}
		previous, beforePrevious = token, previous
	}
}

// pragmaWrites reports whether two consecutive tokens of a PRAGMA show that it changes the database.
func pragmaWrites(previous, token string) bool {
	if token == "=" || token == "(" {
		return isKeyword(previous, "user_version", "application_id")
	}
	return isKeyword(token, "optimize", "incremental_vacuum")
}

func isKeyword(token string, keywords ...string) bool {
	for _, keyword := range keywords {
		if strings.EqualFold(token, keyword) {
			return true
		}
	}
	return false
}

func (t *Traits) addVerb(verb string) {
	t.Count++
	if t.Count == 1 {
		t.Verb = verb
	}
	switch verb {
	case "PRAGMA":
		t.Pragma = true
	case "COMMIT", "END", "RELEASE":
		t.Controls, t.Commits = true, true
	case "ROLLBACK":
		t.Controls = true
	case "BEGIN", "SAVEPOINT":
		t.Controls, t.Writes, t.Locks = true, true, true
	case "INSERT", "REPLACE", "UPDATE", "DELETE", "CREATE", "DROP", "ALTER", "ANALYZE", "REINDEX", "VACUUM":
		t.Writes, t.Locks = true, true
	}
}

// FirstToken returns the first token of a script in upper case and its offset, or "" if the script has no statement.
func FirstToken(script string) (token string, offset int) {
	for token, offset := range tokens(script) {
		if token != ";" {
			return strings.ToUpper(token), offset
		}
	}
	return "", len(script)
}

// StatementEnd returns the length of the first statement of a script, including its semicolon.
func StatementEnd(script string) int {
	var previous, beforePrevious string
	position, inTrigger := 0, false
	for token, offset := range tokens(script) {
		switch {
		case token != ";":
			position++
			inTrigger = inTrigger || startsTrigger(previous, token)
		case position > 0 && (!inTrigger || endsTrigger(beforePrevious, previous)):
			return offset + 1
		}
		previous, beforePrevious = token, previous
	}
	return len(script)
}

func startsTrigger(previous, token string) bool {
	return strings.EqualFold(token, "TRIGGER") && isKeyword(previous, "CREATE", "TEMP", "TEMPORARY")
}

// endsTrigger reports whether the two tokens before a semicolon close the body of a trigger, which has semicolons of its own.
// The END of a CASE expression never follows a semicolon.
func endsTrigger(beforePrevious, previous string) bool {
	return beforePrevious == ";" && strings.EqualFold(previous, "END")
}

// tokens yields the words, quoted texts and other characters of SQL with their offsets. It skips spaces and comments.
func tokens(sql string) iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for i := 0; i < len(sql); {
			start, c := i, sql[i]

			// skipTo moves past the next occurrence of end. An unterminated comment or quotation takes the rest of the text.
			skipTo := func(from int, end string) {
				i = len(sql)
				if from < len(sql) {
					if n := strings.Index(sql[from:], end); n >= 0 {
						i = from + n + len(end)
					}
				}
			}

			switch {
			case c <= ' ':
				i++
				continue
			case strings.HasPrefix(sql[i:], "\ufeff"): // SQLite treats a byte order mark as a space
				i += len("\ufeff")
				continue
			case strings.HasPrefix(sql[i:], "--"):
				skipTo(i, "\n")
				continue
			case strings.HasPrefix(sql[i:], "/*"):
				skipTo(i+2, "*/")
				continue
			case c == '\'' || c == '"' || c == '`':
				skipTo(i+1, sql[i:i+1])
			case c == '[':
				skipTo(i, "]")
			case isWordByte(c):
				for i < len(sql) && isWordByte(sql[i]) {
					i++
				}
			default:
				i++
			}

			if !yield(sql[start:i], start) {
				return
			}
		}
	}
}

func isWordByte(c byte) bool {
	isLetter := c >= 0x80 || (c|0x20 >= 'a' && c|0x20 <= 'z') // SQLite takes every byte outside ASCII for a letter
	isDigit := c >= '0' && c <= '9'
	isSymbol := c == '_' || c == '$'
	return isLetter || isDigit || isSymbol
}
