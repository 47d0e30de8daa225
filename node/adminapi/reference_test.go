package adminapi

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/gendoc"
	"github.com/perigee-edge/perigee/node/admin"
)

// routeLine matches the pattern and the permission of an entry in API.routes.
var routeLine = regexp.MustCompile(`^\{"([^"]+)", (?:api\.)?(\w+)`)

// requiredKeys has the reference's word for each permission.
var requiredKeys = map[string]string{
	"anyKey":                  "any",
	"functionInScope":         "scope",
	"selectedFunctionInScope": "scope",
	"scopeCheckedByHandler":   "scope",
	"signedRecords":           "signed",
	"operatorOnly":            "operator",
	"socketOnly":              "socket",
}

// TestReferenceMatchesRoutes generates the tables of docs/reference/admin-api.md from API.routes. A comment describes the
// route below it, or begins a section if it starts with a heading.
func TestReferenceMatchesRoutes(t *testing.T) {
	source, err := os.ReadFile("routes.go")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(source), "return []adminRoute{\n")
	table, _, ok := strings.Cut(table, "\n\t}\n")
	if !ok {
		t.Fatal("routes.go has no table of routes")
	}
	table = strings.ReplaceAll(table, "admin.InvokePath", `"`+admin.InvokePath+`"`)

	var doc strings.Builder
	var comment []string
	for line := range strings.Lines(table) {
		line = strings.TrimSpace(line)
		if text, ok := strings.CutPrefix(line, "//"); ok {
			comment = append(comment, strings.TrimSpace(text))
			continue
		}

		// An empty line of the comment leaves two spaces, and separates paragraphs.
		text := strings.ReplaceAll(strings.Join(comment, " "), "  ", "\n\n")
		comment = nil

		switch route := routeLine.FindStringSubmatch(line); {
		case line == "" && text == "":
		case line == "" && strings.HasPrefix(text, "# "):
			fmt.Fprintf(&doc, "\n#%s\n\n| Request | Key | Description |\n|---|---|---|\n", text)
		case route != nil && text != "" && requiredKeys[route[2]] != "":
			fmt.Fprintf(&doc, "| `%s` | %s | %s |\n", route[1], requiredKeys[route[2]], text)
		default:
			t.Fatalf("expected a route on one line, with a comment and a permission from requiredKeys: %q", line)
		}
	}

	gendoc.Check(t, "../../docs/reference/admin-api.md", doc.String())
}
