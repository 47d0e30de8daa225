package project

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/host/assets"
)

// checkSiteRules validates _redirects and _headers of a site without [assets], or warns that its defaults ignore them.
func (p *Project) checkSiteRules() (warnings []string, _ error) {
	m := p.Manifest
	if !defaults.IsPlainSite(m) {
		return nil, nil
	}
	dir := filepath.Join(p.Dir, m.Files)
	names := assets.RuleFiles(os.DirFS(dir))
	if len(names) == 0 {
		return nil, nil
	}

	if !defaults.SiteRules.AppliesTo(m) {
		return []string{fmt.Sprintf("the rules in %s have no effect, and are published like other files: to apply them, set compatibility = %q in perigee.toml",
			strings.Join(names, " and "), defaults.SiteRules.Release)}, nil
	}
	if _, err := assets.NewSiteRules(os.DirFS(dir), m.Fallback); err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return nil, nil
}
