package project

import (
	"cmp"
	"fmt"

	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
)

// load reads the project in dir. file is the entry point if no configuration names one; "" = detect it.
//
// If neither the project nor the options name a release, the project may belong to a function of any release. It then
// gets the newest defaults with which it loads.
func load(dir, file string, o Options) (*Project, error) {
	p, refusal := loadAs(dir, file, o, cmp.Or(o.Compatibility, defaults.Current))
	if refusal == nil && p.AssumesCompatibility {
		return preferCompleteLayout(p, file, o), nil
	}
	if refusal == nil {
		return p, nil
	}
	if p := loadDespiteOutput(dir, file, o, refusal); p != nil {
		return p, nil
	}
	if o.Compatibility != "" {
		return nil, refusal
	}
	for release := defaults.Previous(defaults.Current); release != ""; release = defaults.Previous(release) {
		if p, err := loadAs(dir, file, o, release); err == nil {
			p.refusalOfNewDefaults = refusal
			return p, nil
		}
	}
	return nil, refusal
}

// preferCompleteLayout returns p, unless it lacks a part that earlier releases did not look for, such as Nitro's build.
func preferCompleteLayout(p *Project, file string, o Options) *Project {
	refusal := p.checkComplete()
	if refusal == nil || len(p.buildOutputs) > 0 { // the build may still write the part
		return p
	}

	earlier, err := loadAs(p.Dir, file, o, defaults.Previous(defaults.VercelLayouts.Release))
	if err != nil || earlier.Manifest.Source == "" || earlier.checkComplete() != nil {
		return p
	}
	earlier.refusalOfNewDefaults = refusal
	return earlier
}

// compatibilityWarnings says why a project cannot have the newest defaults.
func (p *Project) compatibilityWarnings() []string {
	if p.refusalOfNewDefaults == nil {
		return p.misspellings
	}
	return []string{fmt.Sprintf("this project needs the defaults of release %s, so a new function is refused without compatibility = %[1]q in %s: %v",
		p.Manifest.Compatibility, bundle.ManifestName, p.refusalOfNewDefaults)}
}

// warnAboutEarlierFunction says what a real deploy may publish, if the function's release is unknown as in a dry run.
func (p *Project) warnAboutEarlierFunction(change *defaults.Change, files string) {
	if p.AssumesCompatibility {
		p.warn("a function that was created before release %s still publishes %s: to leave them out in every case, set compatibility = %[1]q in perigee.toml",
			change.Release, files)
	}
}
