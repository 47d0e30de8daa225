package assets

import (
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"path"
)

// SiteRules are _redirects and _headers for a site without [assets], which finds its files by itself.
type SiteRules struct{ ruleSet }

// NewSiteRules returns nil if there is neither file, and fails if one is invalid. fallback is the manifest's key of that name.
func NewSiteRules(files fs.FS, fallback string) (*SiteRules, error) {
	if len(RuleFiles(files)) == 0 {
		return nil, nil
	}

	rules := &SiteRules{}
	err := rules.read(files, siteCatchAllCheck(fallback))
	return rules, err
}

func siteCatchAllCheck(fallback string) catchAllCheck {
	return func() (bool, error) {
		if path.Clean(fallback) == "index.html" {
			return true, nil
		}
		return false, errors.New(`this rule would replace every file, including scripts and images: set fallback = "index.html" in perigee.toml`)
	}
}

// RuleFiles returns those of _redirects and _headers that exist.
func RuleFiles(files fs.FS) (names []string) {
	for _, name := range []string{redirectsFile, headersFile} {
		if _, err := fs.Stat(files, name); err == nil {
			names = append(names, name)
		}
	}
	return names
}

// Hides reports whether a file has the rules themselves. s may be nil.
func (s *SiteRules) Hides(name string) bool {
	return s != nil && (name == redirectsFile || name == headersFile)
}

// Redirect applies _redirects. The status is 0 if no rule matches, and 200 if the target is served without a redirect.
func (s *SiteRules) Redirect(u *url.URL) (status int, target *url.URL) {
	return s.redirects.match(u)
}

// SetHeaders is like Router.SetHeaders.
func (s *SiteRules) SetHeaders(h http.Header, r *http.Request) {
	// A site also serves /admin/ as //admin/ and /%61dmin/, which must not lose a header such as X-Frame-Options.
	s.setHeaders(h, r.Host, r.URL.EscapedPath(), normalizePath(cleanURLPath(r.URL.Path)))
}
