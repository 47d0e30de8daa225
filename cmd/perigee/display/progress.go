package display

import (
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/term"

	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// Progress prints one line per step. On a terminal, it updates a pending step in place. It is safe for concurrent use.
type Progress struct {
	w          io.Writer
	IsTerminal bool

	mu          sync.Mutex // guards writes to w, and the fields below
	pendingText string
	midLine     bool // PrintOutput has left a line unfinished
}

// NewProgress returns a Progress that prints to w.
func NewProgress(w io.Writer) *Progress {
	f, ok := suggest.Verbatim(w).(*os.File)
	return &Progress{w: w, IsTerminal: ok && term.IsTerminal(int(f.Fd()))}
}

// PrintStep prints a finished step.
func (p *Progress) PrintStep(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clearPendingLocked()
	fmt.Fprintf(p.w, format+"\n", args...)
}

// PrintOutput prints the output of a program as it is.
func (p *Progress) PrintOutput(b []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(b) > 0 {
		suggest.Verbatim(p.w).Write(b)
		p.midLine = b[len(b)-1] != '\n'
	}
}

// ShowPending shows a step that is still running.
func (p *Progress) ShowPending(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()

	text := fmt.Sprintf(format, args...)
	if text == p.pendingText {
		return
	}
	p.pendingText = text
	if p.IsTerminal {
		fmt.Fprintf(p.w, "\r\x1b[K%s", text)
		return
	}
	fmt.Fprintln(p.w, text)
}

// ClearPending erases the pending step from the terminal.
func (p *Progress) ClearPending() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clearPendingLocked()
}

func (p *Progress) clearPendingLocked() {
	if p.midLine {
		fmt.Fprintln(p.w)
		p.midLine = false
	}
	if p.IsTerminal && p.pendingText != "" {
		fmt.Fprint(p.w, "\r\x1b[K")
	}
	p.pendingText = ""
}
