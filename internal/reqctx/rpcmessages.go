package reqctx

import (
	"encoding/binary"
	"io"
)

// messageHeadBytes is a byte of flags, and the length of the content as a little-endian uint32.
const messageHeadBytes = 5

const (
	flagText = 1 << iota
	flagLast
)

// TextMessage returns the bytes of a text message. last says that its sender has no further ones.
func TextMessage(text []byte, last bool) []byte {
	message := append(make([]byte, 0, messageHeadBytes+len(text)), flagText)
	if last {
		message[0] |= flagLast
	}
	return append(binary.LittleEndian.AppendUint32(message, uint32(len(text))), text...)
}

// CutText splits the first message off a body. ok is false unless that message is a complete text.
func CutText(body []byte) (text, rest []byte, last, ok bool) {
	if len(body) < messageHeadBytes || body[0]&flagText == 0 {
		return nil, body, false, false
	}

	content := body[messageHeadBytes:]
	length := binary.LittleEndian.Uint32(body[1:])
	if uint64(length) > uint64(len(content)) {
		return nil, body, false, false
	}
	return content[:length], content[length:], body[0]&flagLast != 0, true
}

// WatchLaterMessages wraps either body of a session. It calls arrived before it returns data that follows the first message.
// A call that passes only data has one message in each direction, so the later ones are those of stubs and streams.
func WatchLaterMessages(body io.ReadCloser, arrived func()) io.ReadCloser {
	return &watchedBody{ReadCloser: body, arrived: arrived}
}

type watchedBody struct {
	io.ReadCloser
	arrived func()
	head    [messageHeadBytes]byte // the start of the first message
	read    int64
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.read < messageHeadBytes {
		copy(b.head[b.read:], p[:n])
	}
	b.read += int64(n)

	firstEnd := messageHeadBytes + int64(binary.LittleEndian.Uint32(b.head[1:]))
	if n > 0 && b.read > firstEnd {
		b.arrived()
	}
	return n, err
}
