package source

import (
	"fmt"
	"regexp"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// importClasses returns a statement that makes the build fail unless a file exports the classes of Durable Objects.
func importClasses(file string, classes []string) string {
	var names []string
	for i, class := range classes {
		names = append(names, fmt.Sprintf("%s as objectClass%d", quoteJS(class), i))
	}
	if names == nil {
		return ""
	}
	return fmt.Sprintf("import { %s } from %s;\n", strings.Join(names, ", "), quoteJS("./"+file))
}

// MissingClassError means that the entry point does not export one of Options.Classes.
type MissingClassError struct{ File, Class string }

func (e *MissingClassError) Error() string {
	return fmt.Sprintf("%s does not export the Durable Object class %s: export it, or record that it was renamed or deleted, "+
		"with a migration or exports in the Wrangler file, or under [objects] in perigee.toml", e.File, e.Class)
}

// UsesExport reports whether the program appears to reach a class through ctx.exports, which needs no binding.
func (p *Program) UsesExport(class string) bool {
	return regexp.MustCompile(`\.exports\.` + regexp.QuoteMeta(class) + `\b`).Match(programText(p.unadaptedScript))
}

var missingExportPattern = regexp.MustCompile(`^No matching export in "(.*)" for import "(.*)"$`)

// missingClassError explains the failure of the statement from importClasses. It returns nil for other problems.
func missingClassError(problems []esbuild.Message) error {
	for _, m := range problems {
		if found := missingExportPattern.FindStringSubmatch(m.Text); found != nil && m.Location != nil && strings.Contains(m.Location.LineText, " as objectClass0") {
			return &MissingClassError{File: found[1], Class: found[2]}
		}
	}
	return nil
}
