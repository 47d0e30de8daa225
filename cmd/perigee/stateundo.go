package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
)

// defaultUndoPath chooses a file beside the contexts, where no deploy or commit picks it up. It returns "" if the placement
// restricts where the function's data may be, because this machine could be anywhere.
func defaultUndoPath(fn *perigee.Function, kind, store string, now time.Time) (string, error) {
	if p := fn.Policy(); len(p.Residency)+len(p.Pin)+len(p.Forbid)+len(p.Callers) > 0 {
		return "", nil
	}
	return newUndoPath(fn.Name, kind, store, now)
}

func newUndoPath(function, kind, store string, now time.Time) (string, error) {
	primary, err := configHomeDir()
	if err != nil {
		return "", err
	}
	extension := ".tar"
	if kind == "" {
		extension = ".jsonl"
	}
	dir := filepath.Join(primary, "undo")
	return filepath.Join(dir, fmt.Sprintf("%s-%s-%s%s", function, store, now.UTC().Format("20060102T150405.000"), extension)), os.MkdirAll(dir, 0o700)
}

func undoFileError(err error) error {
	return fmt.Errorf("create the undo file: %w: choose another with --undo-file, or none with --undo-file=", err)
}
