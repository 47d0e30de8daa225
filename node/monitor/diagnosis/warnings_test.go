package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestStatusWarnsWhenNoOperatorKeyRemains(t *testing.T) {
	if got := noOperatorKeyWarning([]perigee.KeyID{"k1"}); got != nil {
		t.Errorf("with one: %q", got)
	}
	if got := noOperatorKeyWarning(nil); len(got) != 1 || !strings.Contains(got[0], "perigee restore") {
		t.Errorf("without: %q", got)
	}
}

// messages returns the message of each problem.
func messages(problems []admin.Problem) (out []string) {
	for _, p := range problems {
		out = append(out, p.Message)
	}
	return out
}
