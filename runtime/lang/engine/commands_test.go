package engine

import (
	"strings"
	"testing"
)

func TestScriptIsNamedOnlyWithHarmlessOptions(t *testing.T) {
	for line, want := range map[string]string{
		"npm start":                          "start",
		"npm -s run seed --omit=dev a -- -b": "seed a -b",
		"yarn seed --count 3":                "seed --count 3",
		"node --run seed":                    "seed",
		"node seed":                          "",
		"npm run seed --prefix api":          "",
		"npm -w api run seed":                "",
		"pnpm --filter=api seed":             "",
		"yarn seed --cwd api":                "",
		"yarn workspace api seed":            "",
	} {
		name, rest, ok := ScriptName(strings.Fields(line))
		if got := strings.Join(append([]string{name}, rest...), " "); got != want || ok != (want != "") {
			t.Errorf("%s: got %q, %t", line, got, ok)
		}
	}
}
