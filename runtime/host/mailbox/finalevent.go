package mailbox

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// An object cleans up after a client when it gets the socket's close event. This file provides that event where the socket
// ends at a time when the guest could not receive it.

// isHandshake reports whether the first frame of a channel asks for a WebSocket. It excludes a request with a streamed body,
// whose reader has to learn at once that the caller has left. The head is a RequestHead of js/platform/object-fetch.ts.
func isHandshake(first Frame) bool {
	if first.Kind != FrameFetch || !bytes.Contains(first.Data, []byte(`["upgrade",`)) {
		return false
	}
	var headers [][2]string
	var body *string // the length of a streamed body is a number, which fails to decode
	err := json.Unmarshal(first.Data, &[]any{nil, nil, &headers, &body})
	return err == nil && slices.ContainsFunc(headers, func(h [2]string) bool { return h[0] == "upgrade" && strings.EqualFold(h[1], "websocket") })
}

// answerAbandonedLocked takes the guest's answer to a handshake whose caller has left. An accepted socket opens as usual,
// and closes as soon as the guest reads from it.
func (s *stream) answerAbandonedLocked(answer Frame) websocket.SendResult {
	ch, end := s.channel, CloseFrame(websocket.CloseAbnormal, "")
	ch.abandoned = false
	if answer.Kind != FrameUpgrade {
		s.postFrameLocked(end)
		return websocket.Closed
	}
	ch.socket, ch.parking, ch.parked = true, true, []Frame{end}
	return websocket.Sent
}

// disconnectHibernatableLocked closes the hibernatable sockets of an object without an instance. It discards their messages,
// and leaves one close event for each to the next instance.
func (m *Mailbox) disconnectHibernatableLocked(end Frame) {
	hasEvent := map[*stream]bool{}
	m.queue = slices.DeleteFunc(m.queue, func(e event) bool {
		if e.final {
			hasEvent[e.stream] = true
		} else {
			m.config.Messages.Release(int64(e.cost))
		}
		return !e.final
	})
	for _, s := range m.streams {
		if s.hibernatable() != nil && !hasEvent[s] {
			s.channel.ended = true
			s.channel.peer.Deliver(end)
			s.postFrameLocked(end)
		}
	}
}
