package assets

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// maxRedirects is the number of redirects after which browsers give up.
const maxRedirects = 20

// Findings are the results of trying a site's rules on its files.
type Findings struct {
	Loops    []error // one for each rule that redirects forever
	Warnings []string
}

// Check tries the rules on the files of a bundle. It returns an error for the rules that a node would skip, and
// for a rule that replaces files with a missing one.
func Check(files fs.FS, m *perigee.Manifest) (found Findings, _ error) {
	rules, err := loadRedirects(files, m)
	if err != nil || len(rules.static)+len(rules.dynamic) == 0 {
		return found, err
	}

	c := checker{rules: rules, manifest: m}
	c.ordered = append(slices.Collect(maps.Values(rules.static)), rules.dynamic...)
	slices.SortFunc(c.ordered, func(a, b redirectRule) int { return a.line - b.line })
	err = fs.WalkDir(files, ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && !isRuleFile(name) {
			c.files = append(c.files, m.Assets.BasePath+"/"+name)
		}
		return err
	})
	if err != nil {
		return found, err
	}

	found.Loops = c.loops()
	found.Warnings, err = c.checkRewrites()
	return found, err
}

func loadRedirects(files fs.FS, m *perigee.Manifest) (*redirectRules, error) {
	if m.Assets.IsZero() {
		site, err := NewSiteRules(files, m)
		if site == nil || err != nil {
			return &redirectRules{}, err
		}
		return &site.redirects, site.skipped
	}

	router, err := New(files, m)
	if err != nil {
		return nil, err
	}
	return &router.redirects, router.skipped
}

type checker struct {
	manifest *perigee.Manifest
	rules    *redirectRules
	ordered  []redirectRule // by line
	files    []string       // absolute names, with the base path
}

// loops requests an example of each rule's source, and each file.
func (c *checker) loops() (loops []error) {
	var requests []*url.URL
	for _, rule := range c.ordered {
		example := strings.ReplaceAll(placeholderPattern.ReplaceAllString(rule.from, "example"), "*", "example")
		if u, err := url.ParseRequestURI(example); err == nil {
			requests = append(requests, u)
		}
	}
	for _, file := range c.files {
		requests = append(requests, urlsOf(file)...)
	}

	reported := map[int]bool{}
	for _, u := range requests {
		rule, visited := c.followRedirects(u)
		if rule.line == 0 || reported[rule.line] || len(loops) == maxReportedLines {
			continue
		}
		reported[rule.line] = true

		advice := "remove it, or narrow its source so that it does not match where it leads"
		if rule.status == http.StatusOK {
			advice = "write 200! to serve its destination in place of every file that it matches"
		}
		loops = append(loops, fmt.Errorf("%s:%d: this rule redirects forever (%.200s -> ...): %s", redirectsFile, rule.line, strings.Join(visited[:3], " -> "), advice))
	}
	return loops
}

// urlsOf returns the URLs under which clients may request a file.
func urlsOf(file string) []*url.URL {
	if !strings.HasSuffix(file, ".html") {
		return []*url.URL{{Path: file}}
	}

	stem, _ := trimHTMLSuffixes(file)
	return []*url.URL{{Path: file}, {Path: cmp.Or(stem, "/")}, {Path: stem + "/"}}
}

// followRedirects acts like a browser. If the redirects do not end, it returns the last rule that applied, and the paths.
func (c *checker) followRedirects(u *url.URL) (last redirectRule, visited []string) {
	for range maxRedirects + 1 {
		location := c.rules.server.redirectOf(u)
		next, err := u.Parse(location)
		if location == "" || err != nil || !c.isOwnHost(next.Host) {
			return redirectRule{}, nil
		}

		last = cmp.Or(c.rules.find(u.EscapedPath()), last)
		visited = append(visited, u.Path)

		// A destination that repeats :splat grows exponentially.
		u = next
		if len(u.Path) > maxLineBytes {
			u = &url.URL{Path: u.Path[:maxLineBytes]}
		}
	}
	return last, visited
}

// isOwnHost reports whether the site serves all paths of a host, which is "" in a relative URL.
func (c *checker) isOwnHost(host string) bool {
	return host == "" || slices.ContainsFunc(c.manifest.Routes, func(r perigee.Route) bool {
		return strings.EqualFold(r.Host, host) && cmp.Or(r.Path, "/") == "/" && r.Redirect == ""
	})
}

// checkRewrites only warns about the rules without "!", which replace no file.
func (c *checker) checkRewrites() (warnings []string, refusal error) {
	for _, rule := range c.ordered {
		if rule.status != http.StatusOK {
			continue
		}
		for _, problem := range c.checkRewrite(rule) {
			err := fmt.Errorf("%s:%d: %s", redirectsFile, rule.line, problem)
			if rule.forced {
				refusal = errors.Join(refusal, err)
			} else {
				warnings = append(warnings, err.Error())
			}
		}
	}
	return warnings, refusal
}

// checkRewrite describes how a rewrite may surprise its author.
func (c *checker) checkRewrite(rule redirectRule) (problems []string) {
	var page string
	if target, err := url.Parse(rule.target); err == nil && !placeholderPattern.MatchString(target.Path) {
		page = c.rules.server.fileAt(target.Path)
		if page == "" {
			problems = append(problems, fmt.Sprintf("the destination %s is not among the site's files: add it, or correct the path", rule.target))
		}
	}
	if !rule.mayYieldToFiles() {
		return problems
	}

	matched := c.filesMatching(rule, page)
	if len(matched) > 0 && !rule.isAppPage(page) {
		return append(problems, fmt.Sprintf("this rewrite skips the files that exist, so they stay public (%s): write 200! to replace them too, as for a maintenance page",
			selection.JoinNames(matched)))
	}
	return problems
}

// isAppPage reports whether a rewrite's destination is the page of a single-page app, which is among its scripts. Any other page,
// such as one for maintenance, may be meant to hide files.
func (rule redirectRule) isAppPage(page string) bool {
	return slices.Contains([]string{"index.html", "200.html"}, path.Base(page)) && path.Dir(normalizePath(page)) == path.Dir(rule.from)
}

// filesMatching lists the files other than page that a pattern matches, unless an earlier rule applies to them.
func (c *checker) filesMatching(rule redirectRule, page string) (matched []string) {
	for _, file := range c.files {
		reachesRule := func(u *url.URL) bool {
			if !rule.pattern.MatchString(u.EscapedPath()) || c.rules.server.fileAt(u.Path) != file {
				return false
			}
			applied := c.rules.find(u.EscapedPath())
			return applied.line == 0 || applied.line == rule.line
		}
		if file != page && slices.ContainsFunc(urlsOf(file), reachesRule) {
			matched = append(matched, file)
		}
	}
	return matched
}
