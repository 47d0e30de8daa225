package jobs

import (
	"bytes"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle"
)

// tellsTriggersApart reports whether a function's own code names the header of triggers, or the secret of Vercel's. Nothing is
// known about the code in a container.
func tellsTriggersApart(b *bundle.Bundle) bool {
	if b.Source == nil {
		return namesGuard(b.Wasm)
	}

	// The bundler starts each module with a comment. Those of Perigee's library name the header too.
	script, _ := fs.ReadFile(b.Source, "source.js") // a Python program has none
	for module := range bytes.SplitSeq(script, []byte("\n// ")) {
		if !bytes.HasPrefix(module, []byte("perigee:")) && namesGuard(module) {
			return true
		}
	}

	found := false
	_ = fs.WalkDir(b.Source, "source", func(name string, _ fs.DirEntry, _ error) error { // the callback returns no error
		if !found && path.Ext(name) == ".py" {
			code, _ := fs.ReadFile(b.Source, name) // unreadable code keeps the gate closed
			found = namesGuard(code)
		}
		return nil
	})
	return found
}

func namesGuard(code []byte) bool {
	spellings := strings.Fields("Perigee-Trigger perigee-trigger perigee_trigger PERIGEE_TRIGGER CRON_SECRET")
	return slices.ContainsFunc(spellings, func(s string) bool { return bytes.Contains(code, []byte(s)) })
}
