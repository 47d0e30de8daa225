package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
)

func TestDeployRepeatsWarningsButOnlyChangedHints(t *testing.T) {
	const details = ": see `perigee explain placement shop`\n"
	file := filepath.Join(t.TempDir(), "hints", "shop.json")
	for _, step := range []struct{ message, want string }{
		{"writes wait 90ms at fra-1:\n- add a node", "hint: writes wait 90ms at fra-1" + details},
		{"writes wait 93ms at fra-1:\n- add a node", ""},
		{"writes wait 93ms at fra-2:\n- add a node", "hint: writes wait 93ms at fra-2" + details},
		{"writes wait 93ms at fra-2:\n- use a lease", "hint: writes wait 93ms at fra-2" + details},
	} {
		var hints deployHints
		var out strings.Builder
		printHints(&out, hints.addProblems("shop", []admin.Problem{
			{Kind: admin.ProblemDistantReplica, Severity: admin.SeverityInfo, Message: step.message},
			{Kind: admin.ProblemContainerFiles, Severity: admin.SeverityInfo, Message: "shop loses /data"},
		}))
		hints.printChanged(&out, file)

		if want := "warning: shop loses /data\n" + step.want; out.String() != want {
			t.Errorf("%q: got %q, want %q", step.message, out.String(), want)
		}
	}
}
