package wasip1

import "github.com/tetratelabs/wazero/api"

// clientFD is a nonblocking descriptor that stands for the client's connection. It never has data, and reaches its end when
// the client disconnects, so a guest can wait for that with poll_oneoff. Closing it has no effect. Its number lies between
// those of files and those of sockets.
const clientFD = 0xffff

func (s *System) clientGone() <-chan struct{} {
	if s.config.ClientGone == nil {
		return nil
	}
	return s.config.ClientGone()
}

func (s *System) clientIsConnected() bool {
	select {
	case <-s.clientGone():
		return false
	default:
		return true
	}
}

// readClient implements fd_read for clientFD.
func (s *System) readClient(m api.Memory, p []uint64) errno {
	switch {
	case !m.WriteUint32Le(uint32(p[3]), 0):
		return errnoFault
	case s.clientIsConnected():
		return errnoAgain
	}
	return errnoSuccess
}

// waitsForClient reports whether a subscription is for clientFD, and the client is still connected.
func (s *System) waitsForClient(sub []byte) bool {
	readsClientFD := sub[subscriptionTypeOffset] == eventRead && littleEndian.Uint32(sub[subscriptionIDOffset:]) == clientFD
	return readsClientFD && s.clientGone() != nil && s.clientIsConnected()
}
