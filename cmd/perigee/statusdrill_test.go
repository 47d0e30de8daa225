package main

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
)

func TestAdviceInADrillNamesItsConfiguration(t *testing.T) {
	for kind, want := range map[admin.ProblemKind]int{admin.ProblemDrill: 2, "other": 0} {
		problems := []admin.Problem{{Command: "perigee state reset shop", Message: "run `perigee state ls shop`"}, {Kind: kind}}
		target := &clusterTarget{configFile: "drill/node.toml"}
		target.keepAdviceInDrill(problems)
		if advice := problems[0].Command + problems[0].Message; strings.Count(advice, "drill/node.toml") != want {
			t.Errorf("beside a problem of the kind %s, the advice is %q", kind, advice)
		}
	}
}
