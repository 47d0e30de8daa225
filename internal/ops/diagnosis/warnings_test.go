package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestStatusWarnsWhenNoOperatorKeyRemains(t *testing.T) {
	if got := noOperatorKeyWarning([]perigee.KeyID{"k1"}); got != nil {
		t.Errorf("with one: %q", got)
	}
	if got := noOperatorKeyWarning(nil); len(got) != 1 || !strings.Contains(got[0], "perigee restore") {
		t.Errorf("without: %q", got)
	}
}
