package project

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/runtime/host/assets"
)

// prepareSiteRules returns the texts of _redirects and _headers for the bundle.
func (p *Project) prepareSiteRules() (assets.RuleTexts, error) {
	m := p.Manifest
	if m.Assets.IsZero() && !manifest.IsPlainSite(m) {
		return nil, nil
	}

	files := os.DirFS(filepath.Join(p.realDir, p.staticDir))
	if len(assets.RuleFiles(files)) == 0 {
		return nil, nil
	}

	texts, err := assets.PrepareRules(files)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(p.Dir, p.staticDir), err)
	}
	return texts, nil
}

// checkSiteRules tries the rules on the files that a node will have, and adds its warnings to the archive.
func (p *Project) checkSiteRules(archive *bundle.Archive) error {
	b, err := bundle.Read(archive.Open(), bundle.Limits{})
	if err != nil {
		return err
	}

	found, err := assets.Check(b.Files, p.Manifest)
	if err == nil {
		err = errors.Join(found.Loops...)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(p.Dir, p.staticDir), err)
	}

	archive.Notes = append(archive.Notes, found.Warnings...)
	return nil
}
