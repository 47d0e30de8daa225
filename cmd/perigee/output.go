package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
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
	_, err := fmt.Fprintln(w, escapeControls(out.String()))
	return err
}

// terminalControls matches the characters that JSON allows in a string, but that can control a terminal or reorder its text.
var terminalControls = regexp.MustCompile(`[\x{7f}-\x{9f}\x{61c}\x{200e}\x{200f}\x{202a}-\x{202e}\x{2066}-\x{2069}]`)

// escapeControls returns JSON with the same value.
func escapeControls(text string) string {
	return terminalControls.ReplaceAllStringFunc(text, func(c string) string { return fmt.Sprintf(`\u%04x`, []rune(c)[0]) })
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
