package project

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// A project may have files for a platform that it has left long ago. This file keeps their settings from reaching a live
// function unless its owner has agreed.

// adoption is a setting that the function has taken from another platform's file.
type adoption struct {
	kind    string // a key of Manifest.Adopt
	subject string // such as "the variable A of fly.toml"

	// isIn reports whether a revision has the setting already, for example because its manifest had a copy.
	isIn func(live *perigee.Manifest) bool
}

func (p *Project) recordAdoption(kind, subject string, isIn func(live *perigee.Manifest) bool) {
	p.start.adoptions = append(p.start.adoptions, adoption{kind, subject, isIn})
}

// ConfirmAdoptions refuses the kinds of setting that would change a live function for the first time, unless perigee.toml
// accepts them. Otherwise it records them in the manifest, so that later changes of the files need no consent. live is nil
// for a new function.
func (p *Project) ConfirmAdoptions(live *perigee.Manifest) error {
	m := p.Manifest
	adopted := map[string]bool{}
	if live != nil {
		maps.Copy(adopted, live.Adopt)
		maps.DeleteFunc(adopted, func(_ string, accepts bool) bool { return !accepts }) // only perigee.toml can decline
	}
	maps.Copy(adopted, m.Adopt)

	var subjects, lines []string
	for _, a := range p.start.adoptions {
		if live != nil && !adopted[a.kind] && !a.isIn(live) {
			subjects = append(subjects, a.subject)
			lines = append(lines, fmt.Sprintf("adopt.%s = true", a.kind))
		}
	}
	if len(subjects) > 0 {
		slices.Sort(lines)
		return fmt.Errorf("%s would get settings that %s has not had so far:\n- %s\nto accept them, %s\nto decline a kind of setting, write false instead",
			m.Name, live.Name, strings.Join(subjects, "\n- "), manifestAdvice(slices.Compact(lines)...))
	}

	for _, a := range p.start.adoptions {
		adopted[a.kind] = true
	}
	if len(adopted) > 0 {
		m.Adopt = adopted
	}
	return nil
}
