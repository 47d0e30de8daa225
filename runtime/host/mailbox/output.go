package mailbox

import "strings"

// IsOutput reports whether one of Ops may reveal something to others.
func IsOutput(op string) bool { return !strings.HasPrefix(op, "mailbox.") && op != "stream.read" }

func (m *Mailbox) beforeWrite() {
	if m.guest.BeforeWrite != nil {
		m.guest.BeforeWrite()
	}
}
