package assets

import (
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"path"

	"github.com/perigee-edge/perigee"
)

// SiteRules are _redirects and _headers for a site without [assets], which finds its files by itself.
type SiteRules struct {
	files    fs.FS
	manifest *perigee.Manifest
	ruleSet
}

// NewSiteRules returns nil if there is neither file. It skips invalid rules; see Skipped.
func NewSiteRules(files fs.FS, m *perigee.Manifest) (*SiteRules, error) {
	if len(RuleFiles(files)) == 0 {
		return nil, nil
	}

	s := &SiteRules{files: files, manifest: m}
	err := s.read(files, s)
	return s, err
}

func (s *SiteRules) checkCatchAll() (redundant bool, _ error) {
	switch {
	case path.Clean(s.manifest.Fallback) == "index.html":
		return true, nil
	case s.manifest.Source != "":
		return false, errors.New(`this rule would answer every GET request in place of the program: set assets.not_found_handling = "single-page-application" in perigee.toml`)
	}
	return false, nil
}

func (s *SiteRules) fileAt(urlPath string) string {
	for _, name := range []string{path.Join("/", urlPath), path.Join("/", urlPath, "index.html")} {
		if isServableFile(s.files, name) {
			return name
		}
	}
	return ""
}

func (s *SiteRules) redirectOf(u *url.URL) string {
	status, target := s.Redirect(u)
	if status != 0 && status != http.StatusOK {
		return target.String()
	}

	// The site adds a trailing slash to a directory, and removes it from a file.
	file, name := s.fileAt(u.Path), path.Join("/", u.Path)
	if file != name {
		name = cleanURLPath(name + "/")
	}
	if status == http.StatusOK || file == "" || name == cleanURLPath(u.Path) {
		return ""
	}
	return (&url.URL{Path: name}).String()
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
	return s != nil && isRuleFile(name)
}

// Redirect applies _redirects. The status is 0 if no rule matches, and 200 if the target is served without a redirect.
func (s *SiteRules) Redirect(u *url.URL) (status int, target *url.URL) {
	rule, target := s.redirects.match(u)
	return rule.status, target
}

// SetHeaders is like Router.SetHeaders.
func (s *SiteRules) SetHeaders(h http.Header, r *http.Request) {
	// A site also serves /admin/ as //admin/ and /%61dmin/, which must not lose a header such as X-Frame-Options.
	s.setHeaders(h, r.Host, r.URL.EscapedPath(), normalizePath(cleanURLPath(r.URL.Path)))
}
