package admin

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/gendoc"
)

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile("../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestEveryKindIsDescribedOnce(t *testing.T) {
	declared := map[string]bool{}
	for _, match := range regexp.MustCompile(`ProblemKind = "(\w+)"`).FindAllSubmatch(readFile(t, "node/admin/problems.go"), -1) {
		declared[string(match[1])] = true
	}

	for _, kind := range ProblemKinds {
		if !declared[kind.Name] {
			t.Errorf("%s is listed twice, or has no constant in package admin", kind.Name)
		}
		if kind.Severity == "" || !strings.HasSuffix(kind.Description, ".") {
			t.Errorf("%s needs a severity and a description", kind.Name)
		}
		delete(declared, kind.Name)
	}
	for name := range declared {
		t.Errorf("%s is missing from All", name)
	}
}

func TestReferenceIsCurrent(t *testing.T) {
	var rows []string
	for _, kind := range ProblemKinds {
		alerts := strings.Join(slices.Concat(kind.Alerts, kind.AlsoAlerts), ", ")
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s |\n", kind.Name, kind.Severity, kind.Description, alerts))
	}
	slices.Sort(rows)

	const header = "\n| Kind | Severity | Meaning | Specific alerts |\n|---|---|---|---|\n"
	gendoc.Check(t, "../../docs/reference/problems.md", header+strings.Join(rows, ""))
}
