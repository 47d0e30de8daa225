package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

func TestInterruptedBackupStartsAgainAFewTimes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.backup")
	for interruptions, want := range map[int]int{0: 1, 1: 2, 100: backupAttempts} {
		attempts := 0
		_, err := downloadBackup(t.Context(), path, func(context.Context) (io.ReadCloser, error) {
			if attempts++; attempts <= interruptions {
				return io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF)), nil
			}
			return io.NopCloser(strings.NewReader(strings.Repeat("x", 100))), nil // another attempt would not help
		}, io.Discard)
		if attempts != want || errors.Is(err, errBackupInterrupted) != (interruptions >= want) {
			t.Errorf("with %d interruptions: %d attempts, %v", interruptions, attempts, err)
		}
	}
}

func TestOnlyAnInterruptedBackupSaysToRunItAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.backup")
	if _, err := saveBackup(path, iotest.ErrReader(io.ErrUnexpectedEOF)); !strings.Contains(fmt.Sprint(err), "run the backup again") || exists(path) {
		t.Errorf("an aborted response: %v", err)
	}
	if _, err := saveBackup(path, strings.NewReader(strings.Repeat("x", 100))); err == nil || strings.Contains(err.Error(), "interrupted") {
		t.Errorf("a response that is not a backup: %v", err)
	}
}

func TestWrongBackupSubcommandIsNotAFileName(t *testing.T) {
	for words, refused := range map[string]bool{
		"ls LS list restore verfy veriyf Verify stats enabel disabled creat": true,
		"./ls verify.backup nightly state stable latest b s backup status2":  false,
	} {
		for word := range strings.FieldsSeq(words) {
			if err := newBackup(&clusterTarget{}).ValidateArgs([]string{word}); errors.As(err, new(usageError)) != refused {
				t.Errorf("backup %s: got %v", word, err)
			}
		}
	}
}
