package assets

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

const (
	headersFile   = "_headers"
	redirectsFile = "_redirects"

	maxRulesFileBytes = 2 << 20 // bytes in each of the two files
	maxPatternRules   = 100     // per file; limited because every request is matched against all of them
	maxLineBytes      = 2000
)

// ruleSet holds the rules of _redirects and _headers.
type ruleSet struct {
	redirects   redirectRules
	headerRules []headerRule
}

// catchAllCheck decides about the rule "/* /index.html". Single-page apps bring it from hosts where files take precedence over rules.
type catchAllCheck func() (redundant bool, _ error)

func (s *ruleSet) read(files fs.FS, checkCatchAll catchAllCheck) error {
	texts, err := readRuleTexts(files)
	if err != nil {
		return err
	}
	return s.parse(texts, checkCatchAll)
}

func readRuleTexts(files fs.FS) (RuleTexts, error) {
	texts := RuleTexts{}
	for _, name := range []string{redirectsFile, headersFile} {
		info, err := fs.Stat(files, name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = checkRulesSize(name, info.Size())
		}
		if err == nil {
			texts[name], err = fs.ReadFile(files, name)
		}
		if err != nil {
			return nil, err
		}
	}
	return texts, nil
}

func checkRulesSize(name string, size int64) error {
	if size > maxRulesFileBytes {
		return fmt.Errorf("%s is larger than %d MiB", name, maxRulesFileBytes>>20)
	}
	return nil
}

func (s *ruleSet) parse(texts RuleTexts, checkCatchAll catchAllCheck) error {
	err := texts.forEachLine(redirectsFile, func(line string) error { return s.parseRedirectsLine(line, checkCatchAll) })
	if err != nil {
		return err
	}
	return texts.forEachLine(headersFile, s.parseHeadersLine)
}

// forEachLine calls add for each line of a rules file that is not empty or a comment.
func (t RuleTexts) forEachLine(name string, add func(line string) error) error {
	for i, line := range strings.Split(strings.TrimPrefix(string(t[name]), "\ufeff"), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if len(line) > maxLineBytes {
			return fmt.Errorf("%s:%d: the line is longer than %d bytes", name, i+1, maxLineBytes)
		}
		if err := add(line); err != nil {
			return fmt.Errorf("%s:%d: %w", name, i+1, err)
		}
	}
	return nil
}

var placeholderPattern = regexp.MustCompile(`:([A-Za-z]\w*)`)

// compilePattern compiles a pattern in which :name matches one segment and * matches anything, as :splat.
func compilePattern(pattern string) (*regexp.Regexp, error) {
	expr := placeholderPattern.ReplaceAllString(regexp.QuoteMeta(pattern), `(?P<$1>[^/]+)`)
	return regexp.Compile("^" + strings.ReplaceAll(expr, `\*`, `(?P<splat>.*)`) + "$")
}

// expandPlaceholders replaces the placeholders in a template with the text that they matched.
func expandPlaceholders(template string, pattern *regexp.Regexp, match []string) string {
	return placeholderPattern.ReplaceAllStringFunc(template, func(name string) string {
		if i := pattern.SubexpIndex(name[1:]); i >= 0 {
			return match[i]
		}
		return name
	})
}

// normalizePath percent-encodes the characters of a pattern that clients encode in a URL.
func normalizePath(pattern string) string {
	var b strings.Builder
	for _, c := range []byte(pattern) {
		if c <= ' ' || c >= 0x7f {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// redirectRules holds the rules of _redirects. The first matching rule applies.
type redirectRules struct {
	static  map[string]redirectRule // rules without placeholders, by path, except those that an earlier pattern also matches
	dynamic []redirectRule
}

type redirectRule struct {
	pattern *regexp.Regexp // nil in a static rule
	target  string
	status  int // 200 serves the target without a redirect
}

func (s *ruleSet) parseRedirectsLine(line string, checkCatchAll catchAllCheck) (err error) {
	line, _, _ = strings.Cut(line, " #")
	fields := strings.Fields(line)
	if len(fields) < 2 || len(fields) > 3 || strings.Contains(fields[0], "://") {
		return errors.New("expected a path, a destination and an optional status code")
	}
	from, rule := normalizePath("/"+strings.TrimPrefix(fields[0], "/")), redirectRule{target: fields[1], status: http.StatusFound}
	if len(fields) == 3 {
		rule.status, _ = strconv.Atoi(fields[2]) // 0 is rejected below
	}
	absolute := strings.Contains(rule.target, "://") && rule.target[0] != '/'
	if !absolute {
		rule.target = "/" + strings.TrimPrefix(rule.target, "/")
	}
	switch {
	case !slices.Contains([]int{200, 301, 302, 303, 307, 308}, rule.status):
		return fmt.Errorf("invalid status %q: use 200, 301, 302, 303, 307 or 308", fields[2])
	case rule.status == http.StatusOK && absolute:
		return errors.New("a rule with status 200 rewrites the request, so its destination must be a path")
	case from == "/*" && rule.target == "/index.html":
		if redundant, err := checkCatchAll(); redundant || err != nil {
			return err
		}
	}
	r := &s.redirects
	if !strings.Contains(from, "*") && !placeholderPattern.MatchString(from) {
		if r.static == nil {
			r.static = map[string]redirectRule{}
		}
		if r.find(from).status == 0 {
			r.static[from] = rule
		}
		return nil
	}
	if len(r.dynamic) == maxPatternRules {
		return fmt.Errorf("the file has more than %d redirect rules with placeholders", maxPatternRules)
	}
	rule.pattern, err = compilePattern(from)
	r.dynamic = append(r.dynamic, rule)
	return err
}

// find returns the rule for a path with its placeholders expanded, or the zero rule.
func (r *redirectRules) find(escapedPath string) redirectRule {
	if rule, ok := r.static[escapedPath]; ok {
		return rule
	}
	for _, rule := range r.dynamic {
		if match := rule.pattern.FindStringSubmatch(escapedPath); match != nil {
			rule.target = expandPlaceholders(rule.target, rule.pattern, match)
			if rule.target[0] == '/' { // the text matched by * must not turn a path into //host
				rule.target = "/" + strings.TrimLeft(rule.target, "/")
			}
			return rule
		}
	}
	return redirectRule{}
}

// match returns the status and destination for a URL. The status is 0 if no rule applies.
func (r *redirectRules) match(u *url.URL) (status int, target *url.URL) {
	rule := r.find(u.EscapedPath())
	target, err := url.Parse(rule.target)
	if rule.status == 0 || err != nil {
		return 0, nil
	}
	target.RawQuery = cmp.Or(target.RawQuery, u.RawQuery)
	return rule.status, target
}

// headerRule is one block of _headers.
type headerRule struct {
	pattern       *regexp.Regexp
	matchesHost   bool // the pattern starts with https://
	setHeaders    [][2]string
	removeHeaders []string
}

func (s *ruleSet) parseHeadersLine(line string) error {
	if withHost := strings.HasPrefix(line, "https://"); withHost || line[0] == '/' {
		if len(s.headerRules) == maxPatternRules {
			return fmt.Errorf("the file has more than %d header rules", maxPatternRules)
		}
		pattern, err := compilePattern(normalizePath(line))
		s.headerRules = append(s.headerRules, headerRule{pattern: pattern, matchesHost: withHost})
		return err
	}
	if len(s.headerRules) == 0 {
		return errors.New("expected a path before the first header")
	}
	rule := &s.headerRules[len(s.headerRules)-1]
	if name, ok := strings.CutPrefix(line, "! "); ok {
		rule.removeHeaders = append(rule.removeHeaders, strings.TrimSpace(name))
		return nil
	}
	name, value, ok := strings.Cut(line, ":")
	name = http.CanonicalHeaderKey(strings.TrimSpace(name))
	if !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
		return errors.New(`expected a path, "Name: value" or "! Name"`)
	}
	if name == basicAuthHeader {
		return nil // earlier releases deployed this line, and its value is a password
	}
	rule.setHeaders = append(rule.setHeaders, [2]string{name, strings.TrimSpace(value)})
	return nil
}

// SetHeaders applies _headers to a response. The first value of a header replaces the default, and later ones are
// appended. A removed header stays in the map with a nil value, which tells the caller not to add a default.
func (rt *Router) SetHeaders(h http.Header, r *http.Request) {
	if rt.config.Pages {
		h.Set("Access-Control-Allow-Origin", "*")
		h.Set("Referrer-Policy", "strict-origin-when-cross-origin")
		h.Set("X-Content-Type-Options", "nosniff")
	}
	rt.setHeaders(h, r.Host, r.URL.EscapedPath())
}

func (s *ruleSet) setHeaders(h http.Header, host string, spellings ...string) {
	seen := map[string]bool{}
	for _, rule := range s.headerRules {
		match := rule.match(host, spellings)
		if match == nil {
			continue
		}
		for _, name := range rule.removeHeaders {
			h[http.CanonicalHeaderKey(name)] = nil
		}
		for _, header := range rule.setHeaders {
			name, value := header[0], expandPlaceholders(header[1], rule.pattern, match)
			if !seen[name] {
				h.Del(name)
			}
			h.Add(name, value)
			seen[name] = true
		}
	}
}

// match returns the submatches for the first spelling of a path that the rule matches, or nil.
func (rule *headerRule) match(host string, spellings []string) []string {
	for _, subject := range spellings {
		if rule.matchesHost {
			subject = "https://" + (&url.URL{Host: host}).Hostname() + subject
		}
		if match := rule.pattern.FindStringSubmatch(subject); match != nil {
			return match
		}
	}
	return nil
}
