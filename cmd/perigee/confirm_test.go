package main

import (
	"io"
	"strings"
	"testing"
)

func TestOnlyYesConfirmsRemoval(t *testing.T) {
	for answer, want := range map[string]bool{"y\n": true, " YES\r\n": true, "\n": false, "": false, "no\n": false, "yesterday\n": false} {
		if err := askToContinue(strings.NewReader(answer), io.Discard); (err == nil) != want {
			t.Errorf("answer %q: got %v, want confirmed = %v", answer, err, want)
		}
	}
}
