package assets

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	headersFile   = "_headers"
	redirectsFile = "_redirects"

	maxRulesFileBytes = 2 << 20 // bytes in each of the two files
	maxPatternRules   = 100     // per file; limited because every request is matched against all of them
	maxLineBytes      = 2000
	maxReportedLines  = 20
)

// ruleSet holds the rules of _redirects and _headers.
type ruleSet struct {
	redirects   redirectRules
	headerRules []headerRule
	skipped     error
}

// read fails only if a file cannot be read. It skips invalid rules, because a stored revision must keep loading. Check refuses them
// in a new one.
func (s *ruleSet) read(files fs.FS, server fileServer) error {
	s.redirects = redirectRules{static: map[string]redirectRule{}, server: server}

	var problems []error
	for _, name := range []string{redirectsFile, headersFile} {
		text, err := readRuleFile(files, name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case errors.Is(err, errUnusableFile):
			problems = append(problems, err)
		case err != nil:
			return err
		case name == redirectsFile:
			problems = append(problems, forEachLine(name, text, s.redirects.add))
		default:
			problems = append(problems, s.readHeaders(text))
		}
	}
	s.skipped = errors.Join(problems...)
	return nil
}

// Skipped describes the invalid rules, which do not apply. It returns nil if there are none.
func (s *ruleSet) Skipped() error { return s.skipped }

// ForceRewrites reads the status 200 of every rule with a pattern as 200!. It must be called before the first request.
func (s *ruleSet) ForceRewrites() {
	for i, rule := range s.redirects.dynamic {
		if rule.mayYieldToFiles() {
			s.redirects.dynamic[i].forced = true
		}
	}
}

// ForcedPage returns the destination of the forced rewrite that applies to an address, or "". The page of a single-page app does
// not count: that rule is meant as the app's fallback, and replaces its scripts by mistake.
func (s *ruleSet) ForcedPage(u *url.URL) string {
	rule, target := s.redirects.match(u)
	if rule.status != http.StatusOK || !rule.forced {
		return ""
	}

	page := s.redirects.server.fileAt(target.Path)
	if page == "/index.html" || rule.isAppPage(page) {
		return ""
	}
	return target.Path
}

func isRuleFile(name string) bool { return name == redirectsFile || name == headersFile }

func readRuleTexts(files fs.FS) (RuleTexts, error) {
	texts := RuleTexts{}
	for _, name := range []string{redirectsFile, headersFile} {
		text, err := readRuleFile(files, name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		texts[name] = text
	}
	return texts, nil
}

var errUnusableFile = errors.New("unusable rules")

func readRuleFile(files fs.FS, name string) ([]byte, error) {
	info, err := fs.Stat(files, name)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, fmt.Errorf("%w: %s is a directory: rename it", errUnusableFile, name)
	}
	if err := checkRulesSize(name, info.Size()); err != nil {
		return nil, err
	}
	return fs.ReadFile(files, name)
}

func checkRulesSize(name string, size int64) error {
	if size > maxRulesFileBytes {
		return fmt.Errorf("%w: %s is larger than %d MiB: combine rules with * or :name", errUnusableFile, name, maxRulesFileBytes>>20)
	}
	return nil
}

// forEachLine calls add for each line of a rules file that is not empty or a comment, and collects the first errors. The line keeps
// its indentation.
func forEachLine(name string, text []byte, add func(number int, line string) error) error {
	var errs []error
	for i, line := range strings.Split(string(strict.NormalizeEncoding(text)), "\n") {
		if content := strings.TrimSpace(line); content == "" || content[0] == '#' {
			continue
		}

		if err := add(i+1, line); err != nil && len(errs) < maxReportedLines {
			errs = append(errs, fmt.Errorf("%s:%d: %w", name, i+1, err))
		}
	}
	return errors.Join(errs...)
}

var errLongLine = fmt.Errorf("the line is longer than %d bytes: shorten it, or send this response from a program", maxLineBytes)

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

// headerRule is one block of _headers.
type headerRule struct {
	pattern       *regexp.Regexp
	matchesHost   bool // the pattern starts with https://
	setHeaders    [][2]string
	removeHeaders []string
}

func (s *ruleSet) readHeaders(text []byte) error {
	// The headers below an invalid path must not join the rule above it, so they go to a rule that is dropped.
	var current *headerRule
	return forEachLine(headersFile, text, func(_ int, indented string) (err error) {
		line := strings.TrimSpace(indented)
		isPath := line[0] == '/' || strings.HasPrefix(line, "https://")
		switch {
		case len(line) > maxLineBytes:
			err = errLongLine
		case isPath:
			current, err = s.addHeaderRule(line)
		case current == nil:
			return errors.New("expected a path before the first header: write /* above it for all files")
		default:
			err = current.addHeader(line)
		}

		mayBePath := isPath || indented[0] == line[0]
		if err != nil && mayBePath {
			current = &headerRule{}
		}
		return err
	})
}

// addHeaderRule begins the block of a path. The result is valid until the next call.
func (s *ruleSet) addHeaderRule(path string) (*headerRule, error) {
	if len(s.headerRules) == maxPatternRules {
		return nil, fmt.Errorf("the file has more than %d header rules: combine paths with * or :name", maxPatternRules)
	}
	pattern, err := compilePattern(normalizePath(path))
	if err != nil {
		return nil, err
	}
	s.headerRules = append(s.headerRules, headerRule{pattern: pattern, matchesHost: path[0] != '/'})
	return &s.headerRules[len(s.headerRules)-1], nil
}

func (rule *headerRule) addHeader(line string) error {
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
		return nil // a stored revision may have this line, and its value is a password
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
