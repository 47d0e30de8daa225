package sqlapi

import "strings"

// QuoteName returns the identifier for the name of a table or a column.
func QuoteName(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// Unquote returns the name that an identifier stands for.
func Unquote(identifier string) string {
	if len(identifier) > 1 && strings.IndexByte("'\"`[", identifier[0]) >= 0 {
		return identifier[1 : len(identifier)-1]
	}
	return identifier
}

// Normalize returns a text that is equal for statements that differ only in comments, spaces, the quoting of names, and the case of
// anything but strings.
func Normalize(sql string) string {
	var words []string
	for token := range tokens(sql) {
		if token[0] != '\'' {
			token = strings.ToLower(Unquote(token))
		}
		words = append(words, token)
	}
	return strings.Join(words, "\x00")
}

// Mentions is the set of words in some SQL that may name a table that it changes. It may have too many, but lacks none.
type Mentions map[string]bool

// Add adds the words of a script, except for the parents of foreign keys.
func (m Mentions) Add(script string) {
	previous := ""
	for token := range tokens(script) {
		if !strings.EqualFold(previous, "REFERENCES") {
			m[strings.ToLower(Unquote(token))] = true
		}
		previous = token
	}
}

// Has reports whether the SQL may change a table. A name with a quote may span several tokens, so it always counts.
func (m Mentions) Has(table string) bool {
	return m[strings.ToLower(table)] || strings.ContainsAny(table, "'\"`")
}
