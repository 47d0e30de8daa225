package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// The JavaScript layer is part of a bundle, so functions deployed by an earlier release lack its security fixes.
func TestStatusNamesOldJavaScriptFunctionsThatLackSecurityFixes(t *testing.T) {
	released, err := perigee.ParseDigest("b3:c4ab8bb2fed11bd76fbf47e33f61cab89b8f2f87421cf841a7c761c97946054e")
	if err != nil {
		t.Fatal(err)
	}
	functions := map[string]*perigee.Function{}
	for name, m := range map[string]perigee.Manifest{
		"stale":   {Source: "app.ts", Engine: released},
		"current": {Source: "app.ts", Engine: engine.JavaScript.Digest},
		"slower":  {Source: "app.ts", Engine: engine.PreviousJavaScript.Digest},
		"wasm":    {},
	} {
		functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}}
	}
	got := messages(outdatedEngineWarnings(&perigee.View{Desired: &perigee.Desired{Functions: functions}}))
	if len(got) != 1 || !strings.Contains(got[0], ": stale: redeploy") || !strings.Contains(got[0], "security fixes") {
		t.Errorf("warnings %q, want one that names only the function stale", got)
	}
}
