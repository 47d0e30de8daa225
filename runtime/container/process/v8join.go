package process

import (
	"context"
	"io"
	"net/http"
)

// joinHeader names the channel of a Durable Object's WebSocket, which the program returns to its client (js/v8/handover.ts).
const joinHeader = "Perigee-Join"

// joinSocket turns a response with joinHeader into the acceptance of the client's handshake.
func (in *instance) joinSocket(ctx context.Context, resp *http.Response) error {
	channel, a := resp.Header.Get(joinHeader), in.pool.spec.Attribution
	if channel == "" || a == nil || a.Join == nil {
		return nil
	}

	defer resp.Body.Close()
	if err := a.Join(ctx, channel); err != nil {
		return err
	}

	// The body ends with the channel. Closing it earlier would look like a client that has left.
	_, _ = io.Copy(io.Discard, resp.Body)
	resp.StatusCode, resp.Body = http.StatusSwitchingProtocols, http.NoBody
	return nil
}
