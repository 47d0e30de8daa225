package pipeline

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee/runtime"
)

// NewPrivateRuntime returns a runtime that shares only its compiled code with the nodes.
func NewPrivateRuntime() (*runtime.Runtime, error) {
	cache, err := CodeCacheDir()
	if err != nil {
		return nil, err
	}
	admit, err := ForegroundCompilerCommand()
	if err != nil {
		return nil, err
	}
	return runtime.New(runtime.Config{Dir: cache, Admit: admit, Logger: slog.New(slog.DiscardHandler)})
}

// CodeCacheDir returns the directory that keeps compiled code between runs.
func CodeCacheDir() (string, error) {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	dir = filepath.Join(dir, "perigee", "code")
	return dir, os.MkdirAll(dir, 0o700)
}

// ModuleCompilerCommand returns the command line of the child process that validates and compiles modules.
func ModuleCompilerCommand() ([]string, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("locate the perigee executable to run the compiler process: %w", err)
	}
	return []string{exe, "admit"}, nil
}

// ForegroundCompilerCommand is ModuleCompilerCommand at normal priority, for a user who waits for the result.
func ForegroundCompilerCommand() ([]string, error) {
	argv, err := ModuleCompilerCommand()
	return append(argv, "--foreground"), err
}
