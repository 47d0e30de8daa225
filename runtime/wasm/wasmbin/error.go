package wasmbin

import "fmt"

// Error describes why a module was rejected.
type Error struct {
	Rule   string // stable identifier, such as "max-locals", "no-threads" or "truncated"
	Offset int    // byte offset in the file
	Detail string // human-readable explanation
}

// Error returns the rule, the offset and the detail.
func (e *Error) Error() string {
	return fmt.Sprintf("%s at offset %d: %s", e.Rule, e.Offset, e.Detail)
}
