package project

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// LeavesNetworkUndecided reports whether a project comes from a platform on which it could reach every host, and has not said
// which ones it may reach here.
func (p *Project) LeavesNetworkUndecided() bool {
	hasOwnList := p.isWritten("outbound") || p.spinApp != nil || p.washComponent != "" || manifest.AllowsOutsideHost(p.Manifest)
	if hasOwnList || p.isSite() {
		return false
	}

	namesProgram := p.isWritten("source") || p.isWritten("wasm")
	return !namesProgram || p.platform.HasWranglerConfig || p.start.Start.Text != ""
}

// WriteOutbound adds the key outbound to perigee.toml, which need not exist, and applies it to the loaded manifest.
func (p *Project) WriteOutbound(rules []string) error {
	file := filepath.Join(p.Dir, bundle.ManifestName)
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read manifest: %w", err)
	}
	text = strict.NormalizeEncoding(text)

	line := "outbound = " + tomlList(rules) + "\n"
	if bytes.Contains(text, []byte("\r\n")) {
		line = line[:len(line)-1] + "\r\n"
	}

	// The key must precede all tables, but editors look for the schema in the first line.
	at := 0
	if bytes.HasPrefix(text, []byte("#:schema")) {
		at = bytes.IndexByte(text, '\n') + 1
	}
	if err := os.WriteFile(file, slices.Insert(text, at, []byte(line)...), 0o644); err != nil {
		return fmt.Errorf("write manifest: %w", err)
	}

	p.Manifest.Outbound = slices.Concat(rules, p.Manifest.Outbound)
	return nil
}
