package placement

import (
	"fmt"
	"go/ast"
	"go/token"
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/gendoc"
)

// TestReferenceMatchesReasonsAndCauses generates the tables of docs/reference/routing-reasons.md.
func TestReferenceMatchesReasonsAndCauses(t *testing.T) {
	// Each table begins with one of these, and follows the order of the declarations.
	headings := map[Reason]string{
		ReasonLocalWarm:  "Why a node served a request",
		ReasonPinned:     "Why a node is a replica",
		ReasonNotAllowed: "Why a node is not a replica or a candidate",
	}
	sentence := func(text string) string {
		if key, rest, _ := strings.Cut(text, " "); strings.HasPrefix(key, "placement.") {
			return "`" + key + "` " + rest + "."
		}
		return strings.ToUpper(text[:1]) + text[1:] + "."
	}

	var doc strings.Builder
	for _, c := range declaredConstants(t, "Reason") {
		reason := Reason(c.value)
		if reason.Text() == "" {
			t.Fatalf("reason %s has no text", reason)
		}
		if heading, ok := headings[reason]; ok {
			fmt.Fprintf(&doc, "\n### %s\n\n| Reason | Meaning |\n|---|---|\n", heading)
		}
		fmt.Fprintf(&doc, "| `%s` | %s |\n", reason, sentence(reason.Text()))
	}

	doc.WriteString("\n## Placement errors\n\n| Cause | Status | Meaning |\n|---|---|---|\n")
	for _, c := range declaredConstants(t, "Cause") {
		status, meaning, ok := strings.Cut(c.comment, ": ")
		if !ok {
			t.Fatalf("cause %s needs a comment of the form STATUS: MEANING", c.value)
		}
		fmt.Fprintf(&doc, "| `%s` | %s | %s |\n", c.value, status, sentence(meaning))
	}

	gendoc.Check(t, "../"+reasonsPage, doc.String())
}

func TestUnknownReasonHasNoText(t *testing.T) {
	if text := Reason("because").Text(); text != "" {
		t.Errorf("got %q", text)
	}
}

// declaredConstant is a string constant with the comment on its line.
type declaredConstant struct{ value, comment string }

// declaredConstants reads the package's constants of a type from the source, so that the tests notice a new one.
func declaredConstants(t *testing.T, typ string) (out []declaredConstant) {
	t.Helper()
	files, _ := sources(t)
	for _, file := range files {
		for _, decl := range file.Decls {
			group, ok := decl.(*ast.GenDecl)
			if !ok || group.Tok != token.CONST {
				continue
			}

			for _, spec := range group.Specs {
				spec := spec.(*ast.ValueSpec)
				if id, ok := spec.Type.(*ast.Ident); !ok || id.Name != typ {
					continue
				}
				value, err := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
				if err != nil {
					t.Fatal(err)
				}
				out = append(out, declaredConstant{value, strings.TrimSpace(spec.Comment.Text())})
			}
		}
	}

	if len(out) == 0 {
		t.Fatalf("found no constant of type %s", typ)
	}
	return out
}
