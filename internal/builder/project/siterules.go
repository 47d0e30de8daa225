package project

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/host/assets"
)

// prepareSiteRules returns the texts of _redirects and _headers for the bundle, or warns that the
// function's defaults ignore them.
func (p *Project) prepareSiteRules() (_ assets.RuleTexts, warnings []string, _ error) {
	m := p.Manifest
	if m.Assets.IsZero() && !defaults.IsPlainSite(m) {
		return nil, nil, nil
	}

	files := os.DirFS(filepath.Join(p.realDir, p.staticDir))
	names := assets.RuleFiles(files)
	if len(names) == 0 {
		return nil, nil, nil
	}

	texts, err := assets.PrepareRules(files)
	ignoresRules := m.Assets.IsZero() && !defaults.SiteRules.AppliesTo(m)
	if ignoresRules && !errors.Is(err, assets.ErrBasicAuth) {
		return nil, []string{fmt.Sprintf("the rules in %s have no effect, and are published like other files: to apply them, set compatibility = %q in perigee.toml",
			strings.Join(names, " and "), defaults.SiteRules.Release)}, nil
	}

	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", filepath.Join(p.Dir, p.staticDir), err)
	}
	return texts, nil, nil
}

// checkSiteRules tries the rules on the files that a node will have, and adds its warnings to the archive.
func (p *Project) checkSiteRules(archive *bundle.Archive) error {
	b, err := bundle.Read(archive.Open(), bundle.Limits{})
	if err != nil {
		return err
	}

	found, err := assets.Check(b.Files, p.Manifest)
	if err == nil {
		err = p.refuseLoops(found.Loops)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(p.Dir, p.staticDir), err)
	}

	for _, loop := range found.Loops {
		archive.Notes = append(archive.Notes, loop.Error())
	}
	archive.Notes = append(archive.Notes, found.Warnings...)
	archive.FeatureLevel = max(archive.FeatureLevel, found.FeatureLevel)
	return nil
}

// refuseLoops returns nil if the function may be from an earlier release, because its other pages work.
func (p *Project) refuseLoops(loops []error) error {
	mayBeEarlier := p.AssumesCompatibility && !p.isSite()
	if mayBeEarlier || !defaults.RedirectLoopsRefused.AppliesTo(p.Manifest) {
		return nil
	}
	return errors.Join(loops...)
}
