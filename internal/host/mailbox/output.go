package mailbox

import "strings"

// IsOutput reports whether one of Ops may reveal something to others.
func IsOutput(op string) bool { return !strings.HasPrefix(op, "mailbox.") && op != "stream.read" }
