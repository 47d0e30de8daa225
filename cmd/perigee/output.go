package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee"
)

// table collects rows and prints them in columns.
type table struct {
	rows         [][]string
	emptyMessage string // printed instead of a table without rows
}

func newTable(head ...string) *table { return &table{rows: [][]string{head}} }

func (t *table) addRow(cells ...string) { t.rows = append(t.rows, cells) }

func (t *table) write(w io.Writer) error {
	if len(t.rows) == 1 && t.emptyMessage != "" {
		_, err := fmt.Fprintln(w, t.emptyMessage)
		return err
	}
	var text strings.Builder
	tw := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, r := range t.rows {
		fmt.Fprintln(tw, strings.Join(r, "\t"))
	}
	tw.Flush()
	for line := range strings.Lines(text.String()) {
		if _, err := fmt.Fprintln(w, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}

// printTable writes v as JSON if --json is set, and the table otherwise.
func (t *clusterTarget) printTable(cmd *cobra.Command, v any, out *table) error {
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), v)
	}
	return out.write(cmd.OutOrStdout())
}

// printResult writes v as JSON if --json is set, and the formatted text otherwise.
func (t *clusterTarget) printResult(cmd *cobra.Command, v any, format string, args ...any) error {
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), v)
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), format, args...)
	return err
}

func printJSON(w io.Writer, v any) error {
	var compact, out bytes.Buffer
	enc := json.NewEncoder(&compact)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return err
	}
	if err := json.Indent(&out, addNumbers(bytes.TrimSpace(compact.Bytes()), reflect.ValueOf(v)), "", "  "); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, &out)
	return err
}

// progressPrinter prints one line per step. On a terminal, it updates a pending step in place.
type progressPrinter struct {
	w           io.Writer
	isTerminal  bool
	pendingText string
}

func newProgress(w io.Writer) *progressPrinter {
	f, ok := w.(*os.File)
	return &progressPrinter{w: w, isTerminal: ok && term.IsTerminal(int(f.Fd()))}
}

func (p *progressPrinter) printStep(format string, args ...any) {
	p.clearPending()
	fmt.Fprintf(p.w, format+"\n", args...)
}

func (p *progressPrinter) showPending(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if text == p.pendingText {
		return
	}
	p.pendingText = text
	if p.isTerminal {
		fmt.Fprintf(p.w, "\r\x1b[K%s", text)
		return
	}
	fmt.Fprintln(p.w, text)
}

// clearPending erases the pending step from the terminal.
func (p *progressPrinter) clearPending() {
	if p.isTerminal && p.pendingText != "" {
		fmt.Fprint(p.w, "\r\x1b[K")
	}
	p.pendingText = ""
}

func formatMillis(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f ms", float64(d)/float64(time.Millisecond))
}

// formatAge formats the time since t.
func formatAge(t time.Time) string { return formatDuration(max(0, time.Since(t))) }

// formatDuration formats a duration in its largest unit.
func formatDuration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

// formatSize formats a byte count with a binary unit.
func formatSize(b perigee.Bytes) string {
	switch {
	case b < perigee.KiB:
		return fmt.Sprintf("%d B", int64(b))
	case b < perigee.MiB:
		return fmt.Sprintf("%.1f KiB", float64(b)/float64(perigee.KiB))
	}
	return fmt.Sprintf("%.1f MiB", float64(b)/float64(perigee.MiB))
}

// pluralize formats a number with its noun, such as "1 node" or "2 nodes".
func pluralize(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func joinWithCommas[T ~string](list []T) string {
	s := make([]string, len(list))
	for i, x := range list {
		s[i] = string(x)
	}
	return strings.Join(s, ", ")
}
