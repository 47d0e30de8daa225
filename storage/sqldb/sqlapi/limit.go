package sqlapi

import (
	"cmp"
	"strconv"
	"strings"
)

// LimitedChange is an UPDATE or DELETE with a LIMIT. D1 accepts these, but the SQLite library is built without their
// grammar, so they run as a statement that selects its rows in a subquery.
type LimitedChange struct {
	Schema, Table string // without quotes; Schema may be ""
	// Rewritable is false if the subquery would repeat a join, or change the order of named parameters.
	Rewritable bool

	head      string // up to WHERE
	target    string // the table, with its alias and INDEXED BY
	where     string
	returning string
	limit     string // ORDER BY and LIMIT
}

// ParseLimitedChange returns nil for any other statement.
func ParseLimitedChange(statement string) *LimitedChange {
	c := splitLimitedChange(statement)
	if c == nil || !c.Rewritable {
		return c
	}
	if !hasParameter(c.returning) || !hasParameter(c.limit) {
		return c
	}

	// RETURNING moves behind the subquery, so the parameters need explicit numbers.
	numbered, ok := numberParameters(statement)
	if !ok {
		c.Rewritable = false
		return c
	}
	return splitLimitedChange(numbered)
}

// Subquery returns the equivalent statement. key lists the columns that identify a row of the table.
func (c *LimitedChange) Subquery(key string) string {
	// A part may end with a line comment.
	return c.head + "\nWHERE (" + key + ") IN (SELECT " + key + " FROM " + c.target + "\n" + c.where + "\n" + c.limit + "\n) " + c.returning
}

type word struct {
	text   string
	offset int
}

func (w word) is(keyword string) bool { return strings.EqualFold(w.text, keyword) }

// outerWords returns the tokens of the first statement that are outside parentheses, and the offset of its end.
func outerWords(statement string) (words []word, end int) {
	depth := 0
	for token, offset := range tokens(statement) {
		switch {
		case token == ";":
			return words, end
		case token == "(":
			depth++
		case token == ")":
			depth--
		case depth == 0:
			words = append(words, word{token, offset})
		}
		if depth < 0 {
			return nil, 0
		}
		end = offset + len(token)
	}
	return words, end
}

func splitLimitedChange(statement string) *LimitedChange {
	words, end := outerWords(statement)
	words = fromTarget(words)
	if len(words) < 3 {
		return nil
	}

	c := &LimitedChange{Table: Unquote(words[0].text)}
	if words[1].text == "." {
		c.Schema, c.Table = c.Table, Unquote(words[2].text)
	}

	starts := map[string]int{} // offsets of the clauses; none is 0
	for i, w := range words[1:] {
		keyword, previous := strings.ToUpper(w.text), words[i]
		isParameterName := previous.text == ":" || previous.text == "@"
		isDistinctFrom := keyword == "FROM" && previous.is("DISTINCT")
		if starts[keyword] == 0 && !isParameterName && !isDistinctFrom {
			starts[keyword] = w.offset
		}
	}

	// A missing clause is empty: it starts where the next one does.
	limit := cmp.Or(starts["ORDER"], starts["LIMIT"])
	returning := cmp.Or(starts["RETURNING"], limit)
	where := cmp.Or(starts["WHERE"], returning)
	set := cmp.Or(starts["SET"], where)
	inOrder := set <= where && where <= returning && returning <= limit
	if starts["LIMIT"] == 0 || !inOrder {
		return nil
	}

	c.head, c.target = statement[:where], statement[words[0].offset:set]
	c.where, c.returning, c.limit = statement[where:returning], statement[returning:limit], statement[limit:end]
	c.Rewritable = starts["FROM"] == 0
	return c
}

// fromTarget drops the words before the table of an UPDATE or DELETE. It returns nil for any other statement.
func fromTarget(words []word) []word {
	for i, w := range words {
		switch rest := words[i+1:]; {
		case len(rest) > 3 && w.is("UPDATE") && rest[0].is("OR"):
			return rest[2:]
		case w.is("UPDATE"):
			return rest
		case len(rest) > 1 && w.is("DELETE") && rest[0].is("FROM"):
			return rest[1:]
		case !words[0].is("WITH"), w.is("SELECT"), w.is("INTO"):
			return nil
		}
	}
	return nil
}

func isNamedParameter(token string) bool { return token == ":" || token == "@" || token[0] == '$' }

func hasParameter(sql string) bool {
	for token := range tokens(sql) {
		if token == "?" || isNamedParameter(token) {
			return true
		}
	}
	return false
}

// numberParameters gives each ? the number that SQLite would assign. It reports false if a parameter has a name.
func numberParameters(sql string) (string, bool) {
	var out strings.Builder
	copied, largest := 0, 0
	for token, offset := range tokens(sql) {
		if isNamedParameter(token) {
			return "", false
		}
		if token != "?" {
			continue
		}
		rest := sql[offset+1:]
		if n, err := strconv.Atoi(rest[:len(rest)-len(strings.TrimLeft(rest, "0123456789"))]); err == nil {
			largest = max(largest, n)
			continue
		}
		largest++
		out.WriteString(sql[copied:offset+1] + strconv.Itoa(largest))
		copied = offset + 1
	}
	return out.String() + sql[copied:], true
}
