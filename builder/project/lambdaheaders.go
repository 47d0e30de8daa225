package project

import (
	"net/textproto"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
)

// headerNamePattern captures a string with hyphens, or a single word that is looked up in headers.
var headerNamePattern = regexp.MustCompile(`["'\x60]([A-Za-z]\w*(?:-\w+)+)["'\x60]|[Hh]eaders\??\.?(?:\[["'\x60]|\.)(\w+)[^\w-]`)

// findHeaderSpellings returns names such as X-GitHub-Event, under which a JavaScript handler may look up the headers of a
// REST event. The event always has the canonical names and those in lower case.
func (p *Project) findHeaderSpellings(program *source.Program) (names []string) {
	isREST := func(r lambdaRoute) bool { return r.PayloadVersion == "1.0" && r.Gateway == "" }
	if p.Manifest.Lambda.HTTP != "1.0" && !slices.ContainsFunc(p.jsRuntimeConfig.Lambda.Routes, isREST) {
		return nil
	}

	for _, code := range program.OwnCode {
		for _, match := range headerNamePattern.FindAllSubmatch(code, -1) {
			name := string(match[1]) + string(match[2])
			if name != strings.ToLower(name) && name != textproto.CanonicalMIMEHeaderKey(name) {
				names = append(names, name)
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
