package wasihttp

import (
	"log/slog"

	"github.com/tetratelabs/wazero/sys"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// A program finds Config.Command in the result of start.settings. It then skips the function's top-level code, and runs
// the command during its only request, when it has the network.

// acceptCommand implements start.command(). Programs of earlier releases do not call it, and must not get the request.
func acceptCommand(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.RunsCommand = true
	return nil, nil
}

// writeCommandOutput implements command.write(fd, data). The JavaScript engine can only write whole lines of text itself.
func writeCommandOutput(c *Call, call *hostcall.Call) (any, error) {
	level := slog.LevelInfo
	if stdio(call.Int(0)) == stderr {
		level = slog.LevelWarn
	}
	_, err := c.Log.Stream(level).Write(call.Bytes(1))
	return nil, err
}

// exitCommand implements command.exit(status). With wasi:cli, the engines can only report success or failure.
func exitCommand(_ *Call, call *hostcall.Call) (any, error) {
	panic(sys.NewExitError(uint32(call.Int(0))))
}
