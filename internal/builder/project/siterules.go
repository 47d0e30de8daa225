package project

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/host/assets"
)

// prepareSiteRules validates _redirects and _headers and returns their texts for the bundle, or warns that the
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

	if err == nil {
		err = texts.Check(m)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", filepath.Join(p.Dir, p.staticDir), err)
	}
	return texts, nil, nil
}
