package project

import (
	"maps"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/advice"
)

// Local time is UTC in WebAssembly and on V8. This file refuses a program that expects another zone.

const utcAdvice = "if the app works in UTC, set adopt.time_zone = false"

// checkTimeZone runs when the function has all of its variables.
func (p *Project) checkTimeZone() {
	m := p.Manifest
	isSecret := slices.Contains(m.Secrets, "TZ") && m.Container == nil && !m.Declines(perigee.AdoptTimeZone)
	if !m.IgnoresTZ() && !isSecret {
		return
	}

	// On their own platforms too, TZ is a variable like any other for these projects.
	if p.platform.HasWranglerConfig || p.spinApp != nil || p.isSite() {
		adopt := map[string]bool{}
		maps.Copy(adopt, m.Adopt)
		adopt[perigee.AdoptTimeZone] = false
		m.Adopt = adopt
		return
	}
	p.refuseDeploy("the variable TZ would have no effect, because a function's local time is UTC: name the zone wherever the code converts a time, or %s; %s",
		advice.Container, utcAdvice)
}

var (
	djangoTimeZonePattern = regexp.MustCompile(`(?m)^TIME_ZONE\s*=\s*(?:[^\n#]*,\s*(?:default\s*=\s*)?)?["']([\w/+-]+)["']`)

	// localTimePattern matches the setting and the calls for which Django sets the zone of the whole process.
	localTimePattern = regexp.MustCompile(`(?m)^USE_TZ\s*=\s*False\b|\bdatetime\.now\(\)|\bdate(time)?\.today\b`)
)

// checkDjangoTimeZone inspects the text of a project's own modules.
func (p *Project) checkDjangoTimeZone(code []byte) {
	zone := djangoTimeZonePattern.FindSubmatch(code)
	use := localTimePattern.Find(commentLinePattern.ReplaceAll(code, nil))
	if zone == nil || use == nil || perigee.IsUTC(string(zone[1])) || p.Manifest.Declines(perigee.AdoptTimeZone) {
		return
	}
	p.refuseDeploy("with `%s`, Django would get times in UTC instead of its TIME_ZONE %s: set USE_TZ = True and take the time from django.utils.timezone, or %s; %s",
		use, zone[1], advice.Container, utcAdvice)
}
