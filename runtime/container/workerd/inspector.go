package workerd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// InspectorPath is the path of the inspector's WebSocket, which is the name of the Worker.
const InspectorPath = "/app"

// DialInspector connects to the inspector of a process. eventFile is its file descriptor 3, where it reports the port that it chose.
func DialInspector(ctx context.Context, eventFile string) (net.Conn, error) {
	for again := true; again; again = backoff.Sleep(ctx, 20*time.Millisecond) {
		text, err := os.ReadFile(eventFile)
		if err != nil {
			return nil, err
		}

		for line := range bytes.Lines(text) {
			var e struct {
				Event string
				Port  int
			}
			if json.Unmarshal(line, &e) == nil && e.Event == "listen-inspector" {
				return new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", e.Port))
			}
		}
	}
	return nil, ctx.Err()
}
