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
		switch position++; {
		case token == ";":
			if !inTrigger || (beforePrevious == ";" && strings.EqualFold(previous, "END")) {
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
		case verb == "WITH" && (is("INSERT") || is("UPDATE") || is("DELETE") || is("INTO")),
			verb == "PRAGMA" && (is("optimize") || is("incremental_vacuum")),
			verb == "PRAGMA" && (token == "=" || token == "(") && (strings.EqualFold(previous, "user_version") || strings.EqualFold(previous, "application_id")):
			t.Writes, t.Locks = true, true
		}
		previous, beforePrevious = token, previous
	}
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
		case position > 0 && (!inTrigger || (beforePrevious == ";" && strings.EqualFold(previous, "END"))):
			return offset + 1
		}
		previous, beforePrevious = token, previous
	}
	return len(script)
}

func startsTrigger(previous, token string) bool {
	return strings.EqualFold(token, "TRIGGER") && (strings.EqualFold(previous, "CREATE") || strings.EqualFold(previous, "TEMP") || strings.EqualFold(previous, "TEMPORARY"))
}

// tokens yields the words, quoted texts and other characters of SQL with their offsets. It skips spaces and comments.
func tokens(sql string) iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for i := 0; i < len(sql); {
			start, c := i, sql[i]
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
			case strings.HasPrefix(sql[i:], "\ufeff"):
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
	return c >= 0x80 || c == '_' || c == '$' || (c >= '0' && c <= '9') || (c|0x20 >= 'a' && c|0x20 <= 'z')
}
