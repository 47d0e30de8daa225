package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestReadSecretAcceptsWindowsEncodings(t *testing.T) {
	for in, want := range map[string]string{
		"\xff\xfe" + strings.Repeat("a\x00", 50_000): strings.Repeat("a", 50_000),
		"hunter2": "hunter2", "hunter2\n": "hunter2", "hunter2\r\n": "hunter2", "\ufeffhunter2\r\n": "hunter2", "a\r\nb\n\n": "a\r\nb\n", "a\r": "a\r",
		"\xff\xfea\x00\r\x00\n\x00": "a",
	} {
		c := &cobra.Command{}
		c.SetIn(strings.NewReader(in))
		if got, err := readSecret(c, "DB"); err != nil || string(got) != want {
			t.Errorf("%q is read as %q, want %q: %v", in, got, want, err)
		}
	}
}
