package wasihttp

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

func TestEveryOperationThatATCPPeerSeesPassesTheOutputGate(t *testing.T) {
	gated, invisible := objectOps(&mailbox.Object{Ops: hostcall.Ops{}}), []string{"socket.info", "socket.wait", "socket.read"}
	for name := range hostcall.StandardOps {
		if (name == "close" || strings.HasPrefix(name, "socket.")) && gated[name] == nil && !slices.Contains(invisible, name) {
			t.Errorf("%s is missing from outboundOps", name)
		}
	}
}
