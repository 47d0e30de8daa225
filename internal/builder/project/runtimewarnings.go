package project

import (
	"bytes"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/builder/advice"
)

// This file warns about code that starts without an error, and then fails its requests.

var (
	goProcessPattern     = regexp.MustCompile(`\bexec\.Command(Context)?\(`)
	pythonProcessPattern = regexp.MustCompile(`\b(subprocess\.(run|call|check_call|check_output|Popen)|os\.system|create_subprocess_(exec|shell))\(`)
	pythonToolingPattern = regexp.MustCompile(`(^|/)(tests?/|scripts?/|docs/|test_|(setup|conftest|noxfile|fabfile)\.py)`)

	// foreignHostsPattern matches a list with only local names and the domains of other platforms.
	foreignHostsPattern = regexp.MustCompile(`(?m)^ALLOWED_HOSTS\s*=\s*\[\s*` +
		`(["'](localhost|127\.0\.0\.1|0\.0\.0\.0|[\w.-]*\.(vercel\.app|now\.sh|herokuapp\.com|onrender\.com|fly\.dev))["'][\s,]*)*\]\s*(#.*)?$`)
)

func (p *Project) warnAboutProcesses(where string) {
	p.warn("%s starts other programs, which fails in WebAssembly: if requests need that, %s", where, advice.Container)
}

// warnAboutPythonCode inspects the project's own modules, which are given by their relative paths.
func (p *Project) warnAboutPythonCode(code map[string][]byte) {
	var startsProcesses []string
	var settingsFile string
	hostSettings := 0

	for _, name := range slices.Sorted(maps.Keys(code)) {
		if pythonToolingPattern.MatchString(name) {
			continue
		}
		if pythonProcessPattern.Match(code[name]) {
			startsProcesses = append(startsProcesses, name)
		}
		if n := bytes.Count(code[name], []byte("ALLOWED_HOSTS")); n > 0 {
			settingsFile, hostSettings = name, hostSettings+n
		}
	}

	if len(startsProcesses) > 0 {
		p.warnAboutProcesses("code in " + strings.Join(startsProcesses[:min(len(startsProcesses), 3)], ", "))
	}

	// A second mention of the setting may extend the list.
	if hostSettings == 1 && foreignHostsPattern.Match(code[settingsFile]) && !p.options.Dev {
		p.warn("ALLOWED_HOSTS in %s has no host of your cluster, so Django answers 400 there: add the function's host (see docs/start/django.md)", settingsFile)
	}
}
