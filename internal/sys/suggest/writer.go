package suggest

import "io"

type writer struct {
	out   io.Writer
	flags Flags
}

// NewWriter returns a writer that completes the commands in messages. It has no buffer, because prompts do not end their
// line, so each command must be within one write.
func NewWriter(out io.Writer, flags Flags) io.Writer { return &writer{out, flags} }

func (w *writer) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.out, Complete(string(p), w.flags)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Verbatim returns the writer that NewWriter has wrapped, or else w. Use it for data and the output of other programs,
// and to find out whether w is a terminal.
func Verbatim(w io.Writer) io.Writer {
	if wrapped, ok := w.(*writer); ok {
		return wrapped.out
	}
	return w
}
