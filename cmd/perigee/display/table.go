// Package display formats tables, progress and values for the terminal.
package display

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Table collects rows and prints them in columns.
type Table struct {
	rows         [][]string
	EmptyMessage string // printed instead of a table without rows
}

// NewTable returns a table with the given column headings.
func NewTable(head ...string) *Table { return &Table{rows: [][]string{head}} }

// AddRow appends a row.
func (t *Table) AddRow(cells ...string) { t.rows = append(t.rows, cells) }

// Write prints the table.
func (t *Table) Write(w io.Writer) error {
	if len(t.rows) == 1 && t.EmptyMessage != "" {
		_, err := fmt.Fprintln(w, t.EmptyMessage)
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
