package bundle

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
)

const maxAssetPatterns = 100

// platform checks the keys for programs that were written for other platforms.
func (c *checker) platform(m *perigee.Manifest) {
	c.choice("lambda.http", m.Lambda.HTTP, "2.0", "1.0", "off")
	for i, name := range m.Include {
		if err := checkPath(name); err != nil {
			c.add(fmt.Sprintf("include[%d]", i), "%v", err)
		}
	}
	a := m.Assets
	if a.IsZero() {
		return
	}
	if m.Source == "" || m.Files == "" || m.Next != "" && m.Next != nextFiles {
		c.add("assets", `this table needs source and files, and next must be "files"`)
	}
	if m.Fallback != "" || m.NotFound != "" {
		c.add("assets", "fallback and not_found cannot be combined with this table: use assets.not_found_handling")
	}
	c.choice("assets.html_handling", a.HTMLHandling, "auto-trailing-slash", "force-trailing-slash", "drop-trailing-slash", "none")
	c.choice("assets.not_found_handling", a.NotFoundHandling, "none", "single-page-application", "404-page")
	if len(a.RunWorkerFirst) > maxAssetPatterns {
		c.add("assets.run_worker_first", "there are %d patterns: use at most %d", len(a.RunWorkerFirst), maxAssetPatterns)
		return
	}
	for i, pattern := range a.RunWorkerFirst {
		if !strings.HasPrefix(strings.TrimPrefix(pattern, "!"), "/") || len(pattern) > maxPath || strings.ContainsFunc(pattern, isInvalidPathRune) {
			c.add(fmt.Sprintf("assets.run_worker_first[%d]", i), `invalid pattern %s: expected a path such as "/api/*" or "!/api/docs/*"`, quote(pattern))
		}
	}
}
