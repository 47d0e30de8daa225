package bundle

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/spin"
)

const maxAssetPatterns = 100

// SiteWasm is the value of Manifest.Wasm for a site without a program, whose module the builder supplies.
const SiteWasm = "(static site)"

func isSite(m *perigee.Manifest) bool { return m.Wasm == SiteWasm }

// checkPlatformCompatKeys checks the keys for programs that were written for other platforms.
func (c *manifestChecker) checkPlatformCompatKeys(m *perigee.Manifest) {
	c.checkEmptyOrOneOf("lambda.http", m.Lambda.HTTP, "2.0", "1.0", "alb", "off")
	for i, name := range m.Include {
		c.addIfError(fmt.Sprintf("include[%d]", i), checkPath(name))
	}

	a := m.Assets
	if a.IsZero() {
		return
	}

	hasOtherUpstream := m.Next != "" && m.Next != upstreamStaticFiles
	supportsAssets := m.Source != "" || isSite(m) || spin.Env(m.Env).IsApp()
	if !supportsAssets || m.Files == "" || hasOtherUpstream {
		c.addProblem("assets", `[assets] needs the key files and cannot be combined with wasm, and the key next must be "files"`)
	}

	namesPages := m.Fallback != "" || m.NotFound != ""
	mayNamePages := isSite(m) && a.NotFoundHandling == ""
	if namesPages && !mayNamePages {
		c.addProblem("assets", "fallback and not_found cannot be combined with [assets]: use assets.not_found_handling")
	}

	c.checkEmptyOrOneOf("assets.html_handling", a.HTMLHandling, "auto-trailing-slash", "force-trailing-slash", "drop-trailing-slash", "none")
	c.checkEmptyOrOneOf("assets.not_found_handling", a.NotFoundHandling, "none", "single-page-application", "404-page")

	if len(a.RunWorkerFirst) > maxAssetPatterns {
		c.addProblem("assets.run_worker_first", "there are %d patterns: use at most %d", len(a.RunWorkerFirst), maxAssetPatterns)
		return
	}
	for i, pattern := range a.RunWorkerFirst {
		if !strings.HasPrefix(strings.TrimPrefix(pattern, "!"), "/") || len(pattern) > maxPathBytes || strings.ContainsFunc(pattern, isInvalidPathRune) {
			c.addProblem(fmt.Sprintf("assets.run_worker_first[%d]", i), `invalid pattern %s: expected a path such as "/api/*" or "!/api/docs/*"`, quote(pattern))
		}
	}
}
