//go:build !linux

package conn

// Established reports that the state of the client's TCP connection is unknown on this platform.
func (s *Session) Established() (established, known bool) { return false, false }
