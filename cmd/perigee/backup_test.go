package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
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

func TestBackupFileRestoresSecrets(t *testing.T) {
	s, file := newOperatorShell(t, 1, t.TempDir()), filepath.Join(t.TempDir(), "nightly.backup")
	dir := s.project("shop", "secrets = ['KEY']")
	s.expect(0, "secret set shop KEY --dir "+dir, "hunter2")
	s.expect(0, "deploy "+dir, "")
	s.expect(0, "backup create "+file, "", "!lacks")
	s.expect(0, "backup verify "+file, "", "!lacks")
	if content, err := os.ReadFile(file); err != nil || strings.Contains(string(content), "hunter2") {
		t.Fatalf("the file is unreadable or reveals the secret: %v", err)
	}

	s.remove("shop", "")
	s.expect(0, "restore --function shop --secrets "+file, "", "loaded these secrets: shop/KEY")
	s.wantSecret("shop", "hunter2")
}

func TestBackupWithoutAFunctionFailsUnlessItsNodeWasChosen(t *testing.T) {
	s, dir := newOperatorShell(t, 2, t.TempDir()), t.TempDir()
	own, other := s.Members()[0].ID(), s.Members()[1].ID()
	shop := s.project("shop", "secrets = ['KEY']", "placement.forbid = ['fra']")
	s.expect(0, "secret set shop KEY --dir "+shop, "first")
	s.expect(0, "deploy "+shop, "")

	all, first, second := filepath.Join(dir, "all"), filepath.Join(dir, "first"), filepath.Join(dir, "second")
	for _, command := range []string{"backup create ", "restore --check ", "backup verify "} {
		s.expect(1, command+all, "", "shop", "--node")
	}

	s.expect(0, "backup create --node "+string(own)+" "+first, "", "lacks the code of shop")
	s.expect(0, "restore --check "+first, "")
	s.expect(0, "backup verify "+first, "")
	s.expect(1, "restore --check "+first+" "+all, "", "is incomplete")

	s.expect(0, "backup create --node "+string(other)+" "+second, "")
	s.expect(0, "restore --check "+second+" "+first, "", "!lacks")

	// A restore takes the secret's version from the newest file, and its key from the other one.
	newest := filepath.Join(dir, "newest")
	s.expect(0, "secret set shop KEY", "rotated")
	s.expect(0, "backup create --node "+string(own)+" "+newest, "")
	s.expect(1, "restore --check "+second+" "+newest, "", "the secrets of shop")
}
