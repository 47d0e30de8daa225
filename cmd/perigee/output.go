package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/internal/cli/display"
)

// printTable writes v as JSON if --json is set, and the table otherwise.
func (t *clusterTarget) printTable(cmd *cobra.Command, v any, out *display.Table) error {
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), v)
	}
	out.EmptyMessage = t.complete(out.EmptyMessage)
	return out.Write(cmd.OutOrStdout())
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

// meteredOutput returns standard output for a download, and shows the progress until done is called. It shows none if the data
// itself goes to a terminal.
func meteredOutput(cmd *cobra.Command, label string, size int64) (out io.Writer, done func()) {
	out, show := cmd.OutOrStdout(), display.NewProgress(cmd.ErrOrStderr())
	if !display.NewProgress(out).IsTerminal {
		out = io.MultiWriter(out, show.StartTransfer(label, size))
	}
	return out, show.ClearPending
}
