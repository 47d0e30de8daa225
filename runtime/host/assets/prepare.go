package assets

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// This file runs on the author's machine. Deployed revisions therefore keep their meaning, and nodes of every release
// agree about the encoding and the comments of a new one.

// basicAuthHeader is Netlify's way to require a login. Its value is the password.
const basicAuthHeader = "Basic-Auth"

var (
	lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

	// These capture a line without its comment. A header's value may contain "#", so only a path can have one.
	commentPatterns = map[string]*regexp.Regexp{
		redirectsFile: regexp.MustCompile(`(?m)^(.*?)\t#.*`),
		headersFile:   regexp.MustCompile(`(?m)^([ \t]*(?:/|https://).*?)[ \t]#.*`),
	}
)

// RuleTexts holds those of _redirects and _headers that exist, by name.
type RuleTexts map[string][]byte

// PrepareRules reads the rule files, and converts them to the form that nodes read. It refuses a password in _headers.
func PrepareRules(files fs.FS) (RuleTexts, error) {
	texts, err := readRuleTexts(files)
	if err != nil {
		return nil, err
	}

	for name, content := range texts {
		text := lineEnds.Replace(string(strict.NormalizeEncoding(content)))
		texts[name] = []byte(commentPatterns[name].ReplaceAllString(text, "$1"))
		if err := checkRulesSize(name, int64(len(texts[name]))); err != nil {
			return nil, err
		}
	}

	for i, line := range strings.Split(string(texts[headersFile]), "\n") {
		name, _, _ := strings.Cut(line, ":")
		if strings.EqualFold(strings.TrimSpace(name), basicAuthHeader) {
			return nil, fmt.Errorf("%s:%d: %w", headersFile, i+1, ErrBasicAuth)
		}
	}
	return texts, nil
}

// ErrBasicAuth reports a login in _headers.
var ErrBasicAuth = errors.New("the header Basic-Auth protects nothing here: remove the line, set password_secret in perigee.toml " +
	"(see docs/write/websites.md), and choose a new password if this one has been deployed")
