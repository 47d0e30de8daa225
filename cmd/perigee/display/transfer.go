package display

import (
	"fmt"
	"io"
	"time"

	"github.com/perigee-edge/perigee"
)

// The intervals between updates of a Transfer. A shorter transfer prints nothing.
const (
	terminalTransferInterval = time.Second
	logTransferInterval      = 15 * time.Second
)

// Transfer shows the bytes, rate and remaining time of a long transfer as a pending step.
type Transfer struct {
	Done perigee.Bytes

	show         *Progress
	label        string
	total        perigee.Bytes
	began, shown time.Time
}

// StartTransfer begins to time a transfer. total is zero or negative if it is unknown.
func (p *Progress) StartTransfer(label string, total int64) *Transfer {
	now := time.Now()
	return &Transfer{show: p, label: label, total: perigee.Bytes(total), began: now, shown: now}
}

// Update sets the number of bytes transferred so far.
func (t *Transfer) Update(done perigee.Bytes) {
	t.Done = done
	interval := logTransferInterval
	if t.show.IsTerminal {
		interval = terminalTransferInterval
	}
	if time.Since(t.shown) < interval {
		return
	}
	t.shown = time.Now()

	rate := float64(done) / time.Since(t.began).Seconds()
	text := Size(done)
	if t.total > 0 {
		text += " of " + Size(t.total)
	}
	text += fmt.Sprintf(", %s/s", Size(perigee.Bytes(rate)))
	if done > 0 && done < t.total {
		text += fmt.Sprintf(", %v left", time.Duration(float64(t.total-done)/rate)*time.Second)
	}
	t.show.ShowPending("%s: %s", t.label, text)
}

// Write counts b as transferred.
func (t *Transfer) Write(b []byte) (int, error) {
	t.Update(t.Done + perigee.Bytes(len(b)))
	return len(b), nil
}

// Reader returns a reader that counts the bytes of r as transferred.
func (t *Transfer) Reader(r io.Reader) io.Reader { return io.TeeReader(r, t) }
