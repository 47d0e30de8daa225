package main

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

func TestOnlyAnInterruptedBackupSaysToRunItAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.backup")
	if _, err := saveBackup(path, iotest.ErrReader(io.ErrUnexpectedEOF)); !strings.Contains(fmt.Sprint(err), "run the backup again") || exists(path) {
		t.Errorf("an aborted response: %v", err)
	}
	if _, err := saveBackup(path, strings.NewReader(strings.Repeat("x", 100))); err == nil || strings.Contains(err.Error(), "interrupted") {
		t.Errorf("a response that is not a backup: %v", err)
	}
}
