package assets

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// redirectRules holds the rules of _redirects. The first matching rule applies.
type redirectRules struct {
	static  map[string]redirectRule // rules without placeholders, by path, except those that an earlier pattern also matches
	dynamic []redirectRule

	server fileServer
}

// fileServer is the server whose requests the rules apply to.
type fileServer interface {
	// fileAt returns the absolute name of the file that a decoded path refers to without any rule, or "".
	fileAt(urlPath string) string

	// redirectOf returns the location to which the server redirects a GET request, or "".
	redirectOf(u *url.URL) string

	// checkCatchAll decides about the rule "/* /index.html", with which other hosts serve a single-page app.
	checkCatchAll() (redundant bool, _ error)
}

type redirectRule struct {
	line    int
	from    string
	pattern *regexp.Regexp // nil in a static rule
	target  string
	status  int  // 200 serves the target without a redirect
	forced  bool // the status ends with "!"
}

// mayYieldToFiles reports whether a rule is a rewrite that could replace files of which its author has not thought.
func (rule redirectRule) mayYieldToFiles() bool {
	return rule.status == http.StatusOK && rule.pattern != nil && !rule.forced
}

func (r *redirectRules) add(number int, line string) error {
	line = strings.TrimSpace(line)
	if len(line) > maxLineBytes {
		return errLongLine
	}
	rule, err := parseRedirect(line)
	if err != nil {
		return err
	}
	rule.line = number

	if rule.from == "/*" && rule.target == "/index.html" && !rule.forced {
		if redundant, err := r.server.checkCatchAll(); redundant || err != nil {
			return err
		}
	}

	if !strings.Contains(rule.from, "*") && !placeholderPattern.MatchString(rule.from) {
		if r.find(rule.from).status == 0 {
			r.static[rule.from] = rule
		}
		return nil
	}

	if len(r.dynamic) == maxPatternRules {
		return fmt.Errorf("the file has more than %d redirect rules with placeholders: combine them, or list exact paths, which have no limit", maxPatternRules)
	}
	if rule.pattern, err = compilePattern(rule.from); err != nil {
		return err
	}
	r.dynamic = append(r.dynamic, rule)
	return nil
}

func parseRedirect(line string) (rule redirectRule, _ error) {
	line, _, _ = strings.Cut(line, " #")
	fields := strings.Fields(line)
	switch {
	case len(fields) > 1 && strings.Contains(fields[0], "://"):
		return rule, errors.New("the source must be a path: to redirect a host, add a [[route]] with host and redirect to perigee.toml")
	case hasCondition(fields):
		return rule, errors.New("conditions on the query, country, language, role or cookies are not supported: " +
			"remove the condition, or decide in a program (see docs/write/websites.md)")
	case len(fields) < 2 || len(fields) > 3:
		return rule, errors.New(`expected a path, a destination and an optional status code, as in "/old /new 301": write %20 for a space, and # before a comment`)
	}

	rule = redirectRule{from: normalizePath("/" + strings.TrimPrefix(fields[0], "/")), target: fields[1], status: http.StatusFound}
	if len(fields) == 3 {
		status, forced := strings.CutSuffix(fields[2], "!")
		rule.status, _ = strconv.Atoi(status) // 0 is rejected below
		rule.forced = forced
	}
	absolute := strings.Contains(rule.target, "://") && rule.target[0] != '/'
	if !absolute {
		rule.target = "/" + strings.TrimPrefix(rule.target, "/")
	}

	switch {
	case rule.status == http.StatusNotFound || rule.status == http.StatusGone:
		return rule, fmt.Errorf("a rule cannot have status %d: remove the line, list any files that it hides in .perigeeignore, and name the page with not_found "+
			`in perigee.toml (for a program's assets, call it 404.html and set not_found_handling to "404-page")`, rule.status)
	case !slices.Contains([]int{200, 301, 302, 303, 307, 308}, rule.status):
		return rule, fmt.Errorf("invalid status %q: use 200, 301, 302, 303, 307 or 308", fields[2])
	case rule.status == http.StatusOK && absolute:
		return rule, errors.New("a rule with status 200 rewrites the request, so its destination must be a path: " +
			"redirect with status 307, or give this path a [[route]] in another function that fetches from the origin")
	}
	return rule, nil
}

var conditionPattern = regexp.MustCompile(`^[\w-]+=`)

// hasCondition recognizes Netlify's conditions, which precede the destination or follow it.
func hasCondition(fields []string) bool {
	if len(fields) < 3 {
		return false
	}

	_, err := strconv.Atoi(fields[2])
	isPlainRule := len(fields) == 3 && err == nil
	return !isPlainRule && slices.ContainsFunc(fields[1:], conditionPattern.MatchString)
}

// find returns the rule for a path with its placeholders expanded, or the zero rule.
func (r *redirectRules) find(escapedPath string) redirectRule {
	if rule, ok := r.static[escapedPath]; ok {
		return rule
	}

	for _, rule := range r.dynamic {
		match := rule.pattern.FindStringSubmatch(escapedPath)
		if match == nil || (rule.mayYieldToFiles() && r.hasFile(escapedPath)) {
			continue
		}

		rule.target = expandPlaceholders(rule.target, rule.pattern, match)
		if rule.target[0] == '/' { // the text matched by * must not turn a path into //host
			rule.target = "/" + strings.TrimLeft(rule.target, "/")
		}
		return rule
	}
	return redirectRule{}
}

func (r *redirectRules) hasFile(escapedPath string) bool {
	decoded, err := url.PathUnescape(escapedPath)
	return err == nil && r.server.fileAt(decoded) != ""
}

// match returns the rule and the destination for a URL. The rule's status is 0 if none applies.
func (r *redirectRules) match(u *url.URL) (_ redirectRule, target *url.URL) {
	rule := r.find(u.EscapedPath())
	if rule.status == 0 {
		return redirectRule{}, nil
	}
	target, err := url.Parse(rule.target)
	if err != nil {
		return redirectRule{}, nil
	}
	target.RawQuery = cmp.Or(target.RawQuery, u.RawQuery)
	return rule, target
}
