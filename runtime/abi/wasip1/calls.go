package wasip1

import (
	"io"

	"github.com/tetratelabs/wazero/api"
)

// callFD passes host calls: the guest writes a request and then reads the reply. Unlike an import, a
// descriptor does not keep the module from running on earlier releases.
const callFD = 0xfffe

// SetCalls connects the descriptor for host calls to the code that executes them. Without it, there is no such descriptor.
func (s *System) SetCalls(calls io.ReadWriter) { s.calls = calls }

// transferCall implements fd_read or fd_write for callFD, with the first buffer.
func (s *System) transferCall(m api.Memory, p []uint64, move func([]byte) (int, error)) errno {
	return s.socketTransfer(&descriptor{flags: flagNonblock}, m, p[1], p[2], p[3], move)
}

// Renew resets the limits that apply per request, for a guest that handles many events in one call.
func (s *System) Renew() { s.fileLookupCount = 0 }

// AllowMoreOpens raises Config.MaxOpens.
func (s *System) AllowMoreOpens(n int) { s.config.MaxOpens += n }

// OnOpen sets a function that learns whether Config.MaxOpens refuses another descriptor.
func (s *System) OnOpen(f func(full bool)) { s.onOpen = f }
