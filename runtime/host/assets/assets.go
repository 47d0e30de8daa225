// Package assets routes requests to static files by the rules of Cloudflare Workers: HTML handling, not-found
// handling, run_worker_first, and the files _headers and _redirects. It decides on a response and leaves sending the
// file to its caller. A Router is immutable and starts no goroutine.
package assets

import (
	"cmp"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee"
)

// Router maps requests to the static files of one revision.
type Router struct {
	files               fs.FS
	config              perigee.Assets
	hasProgram          bool
	workerFirstPatterns []*regexp.Regexp
	assetsFirstPatterns []*regexp.Regexp // the run_worker_first patterns that start with "!"
	ruleSet
}

// Result is the response for a request.
type Result struct {
	Status   int
	File     string // the file to send as the body, or "" for no body
	Location string // the target of a redirect
}

// New returns the router for a set of files. It skips invalid rules; see Skipped.
func New(files fs.FS, m *perigee.Manifest) (*Router, error) {
	rt := &Router{files: files, config: m.Assets, hasProgram: m.Source != ""}
	for _, pattern := range m.Assets.RunWorkerFirst {
		pattern, negated := strings.CutPrefix(pattern, "!")
		if decoded, err := url.PathUnescape(pattern); err == nil {
			pattern = decoded
		}
		re, err := regexp.Compile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$")
		if err != nil {
			return nil, err
		}
		if negated {
			rt.assetsFirstPatterns = append(rt.assetsFirstPatterns, re)
		} else {
			rt.workerFirstPatterns = append(rt.workerFirstPatterns, re)
		}
	}
	if err := rt.read(files, rt); err != nil {
		return nil, err
	}
	return rt, nil
}

func (rt *Router) checkCatchAll() (redundant bool, _ error) {
	switch {
	case rt.config.HTMLHandling == "none":
		return false, nil
	case rt.config.NotFoundHandling == "single-page-application":
		return true, nil
	case rt.hasProgram:
		return false, errors.New(`this rule would answer every request in place of the program: remove it and set not_found_handling to "single-page-application"`)
	}
	return false, nil
}

func (rt *Router) fileAt(urlPath string) string {
	name, isInside := rt.cutBasePath(cleanURLPath(urlPath))
	if file, _ := rt.lookupFile(name); isInside && file != "" {
		return rt.config.BasePath + file
	}
	return ""
}

// cutBasePath converts the path of a URL to one among the files, and reports whether it is below the base path.
func (rt *Router) cutBasePath(urlPath string) (name string, isInside bool) {
	if rt.config.BasePath == "" {
		return urlPath, true
	}

	name, hasPrefix := strings.CutPrefix(urlPath, rt.config.BasePath)
	name = cmp.Or(name, "/")
	return name, hasPrefix && name[0] == '/'
}

// addBasePath is the inverse of cutBasePath for a canonical path.
func (rt *Router) addBasePath(name string) string {
	if name == "/" && rt.config.HTMLHandling == "drop-trailing-slash" {
		return cmp.Or(rt.config.BasePath, name)
	}
	return rt.config.BasePath + name
}

func (rt *Router) redirectOf(u *url.URL) string {
	r := &http.Request{Method: http.MethodGet, URL: u}
	if location := rt.Route(r).Location; location != "" && rt.Handles(r) {
		return location
	}
	return ""
}

// Handles reports whether a client's request is served from the files, without running the program.
func (rt *Router) Handles(r *http.Request) bool {
	if matchesAny(rt.assetsFirstPatterns, r.URL.Path) {
		return true
	}
	if matchesAny(rt.workerFirstPatterns, r.URL.Path) {
		return false
	}
	navigation := !rt.config.NoNavigation && r.Header.Get("Sec-Fetch-Mode") == "navigate"
	return rt.route(r, navigation || len(rt.config.RunWorkerFirst) > 0) != Result{Status: http.StatusNotFound}
}

func matchesAny(patterns []*regexp.Regexp, s string) bool {
	for _, re := range patterns {
		if re.MatchString(s) {
			return true
		}
	}
	return false
}

// Route returns the response for a request that Handles accepted, or that the program sent to its assets binding.
func (rt *Router) Route(r *http.Request) Result { return rt.route(r, true) }

func (rt *Router) route(r *http.Request, useNotFoundPage bool) Result {
	u := r.URL
	if _, isInside := rt.cutBasePath(cleanURLPath(u.Path)); !isInside { // as on Workers, _redirects does not apply there either
		return Result{Status: http.StatusNotFound}
	}

	rule, target := rt.redirects.match(u)
	if rule.status == http.StatusOK {
		u = target
	} else if rule.status != 0 {
		return Result{Status: rule.status, Location: target.String()}
	}

	cleanPath := cleanURLPath(u.Path)
	name, isInside := rt.cutBasePath(cleanPath)
	if !isInside {
		return Result{Status: http.StatusNotFound}
	}

	file, canonical := rt.lookupFile(name)
	canonical = rt.addBasePath(canonical)
	status := http.StatusOK
	if file == "" && useNotFoundPage {
		file, status = rt.notFoundPage(name)
		canonical = cleanPath
	}
	if file == "" {
		return Result{Status: http.StatusNotFound}
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return Result{Status: http.StatusMethodNotAllowed}
	}

	// A redirect from a rewrite's destination could match the rule again. A path with ".." still needs it, for the reason below.
	if rule.status == http.StatusOK && cleanPath == u.Path && cleanURLPath(r.URL.Path) == r.URL.Path {
		return Result{Status: status, File: file[1:]}
	}

	// Redirect to the canonical encoding of the path, so that /%61dmin cannot bypass a program that guards /admin.
	if location := escapePath(canonical); location != u.EscapedPath() {
		if r.URL.RawQuery != "" {
			location += "?" + r.URL.RawQuery
		}
		if rt.config.Pages {
			return Result{Status: http.StatusPermanentRedirect, Location: location}
		}
		return Result{Status: http.StatusTemporaryRedirect, Location: location}
	}
	return Result{Status: status, File: file[1:]}
}

// cleanURLPath is like path.Clean, but keeps a trailing slash.
func cleanURLPath(p string) string {
	if !strings.HasPrefix(p, "/") {
		p = "/" + p
	}
	name := path.Clean(p)
	if name != "/" && strings.HasSuffix(p, "/") {
		name += "/"
	}
	return name
}

// uriComponentReplacer turns the result of url.QueryEscape into that of encodeURIComponent, and keeps slashes.
var uriComponentReplacer = strings.NewReplacer("+", "%20", "%2F", "/", "%21", "!", "%27", "'", "%28", "(", "%29", ")", "%2A", "*")

func escapePath(name string) string {
	for segment := range strings.SplitSeq(name, "/") {
		if url.QueryEscape(segment) != segment {
			return uriComponentReplacer.Replace(url.QueryEscape(name))
		}
	}
	return name // the usual case, without an allocation
}

// lookupFile returns the file that a path refers to, or "", and the path under which that file is served.
func (rt *Router) lookupFile(name string) (file, canonical string) {
	if rt.config.HTMLHandling != "none" {
		if file := rt.fileForCanonicalPath(name); file != "" {
			return file, name
		}
		for _, page := range rt.candidateHTMLFiles(name) {
			if canonical := rt.canonicalPath(page); rt.fileForCanonicalPath(canonical) == page {
				return page, canonical
			}
		}
	}
	if isServableFile(rt.files, name) {
		return name, name
	}
	return "", name
}

// fileForCanonicalPath returns the file whose canonical path is name, or "".
func (rt *Router) fileForCanonicalPath(name string) string {
	if !strings.HasSuffix(name, ".html") && isServableFile(rt.files, name) {
		return name
	}
	for _, page := range rt.candidateHTMLFiles(name) {
		if rt.canonicalPath(page) == name {
			return page
		}
	}
	return ""
}

// candidateHTMLFiles returns the HTML files that a path may refer to, the closest match first.
func (rt *Router) candidateHTMLFiles(name string) (pages []string) {
	if strings.HasSuffix(name, ".html") && isServableFile(rt.files, name) {
		return []string{name}
	}
	stem, isFolder := trimHTMLSuffixes(name)
	candidates := []string{stem + ".html", stem + "/index.html"}
	if isFolder {
		candidates[0], candidates[1] = candidates[1], candidates[0]
	}
	for _, page := range candidates {
		if isServableFile(rt.files, page) {
			pages = append(pages, page)
		}
	}
	return pages
}

// trimHTMLSuffixes returns "/a" for "/a", "/a.html", "/a/", "/a/index" and "/a/index.html". The last three name a folder.
func trimHTMLSuffixes(name string) (stem string, isFolder bool) {
	if stem, ok := strings.CutSuffix(name, "/"); ok {
		return stem, true
	}
	return strings.CutSuffix(strings.TrimSuffix(name, ".html"), "/index")
}

func (rt *Router) canonicalPath(page string) string {
	stem, isFolder := trimHTMLSuffixes(page)
	mode := rt.config.HTMLHandling
	if stem == "" || mode == "force-trailing-slash" || (isFolder && mode != "drop-trailing-slash") {
		return stem + "/"
	}
	return stem
}

// notFoundPage applies not_found_handling. The file is "" if there is no page.
func (rt *Router) notFoundPage(name string) (file string, status int) {
	switch rt.config.NotFoundHandling {
	case "single-page-application":
		if isServableFile(rt.files, "/index.html") {
			return "/index.html", http.StatusOK
		}
	case "404-page":
		// Descending stops at the first missing directory, so a long path costs little.
		for i, c := range name {
			if c != '/' {
				continue
			}
			if _, err := fs.Stat(rt.files, path.Join(".", name[:i])); err != nil {
				break
			}
			if page := name[:i] + "/404.html"; isServableFile(rt.files, page) {
				file = page
			}
		}
	}
	return file, http.StatusNotFound
}

// isServableFile reports whether an absolute path names a file that may be served.
func isServableFile(files fs.FS, name string) bool {
	name, ok := strings.CutPrefix(name, "/")
	if !ok || isRuleFile(name) {
		return false
	}
	info, err := fs.Stat(files, name)
	return err == nil && !info.IsDir()
}
