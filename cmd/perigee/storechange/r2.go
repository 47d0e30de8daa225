package storechange

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
)

// UnsharedBuckets finds those of a Worker's R2 buckets of which other functions own one too. R2 would share them. It refuses
// a new one, which would lack the others' files, and warns about one that may have files of its own by now. It ignores
// environments, whose data is meant to be separate.
func UnsharedBuckets(m *perigee.Manifest, r2 []string, functions []admin.FunctionStatus) (warnings []string, refusal error) {
	live := liveManifest(m.Name, functions)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(r2))) {
		if m.Blobs[name].Function != "" {
			continue
		}
		var others []string
		for _, fn := range functions {
			if b, ok := fn.Live.Manifest.Blobs[name]; ok && b.Function == "" && fn.Name != m.Name && fn.Live.Manifest.Environment.Name == "" && m.Environment.Name == "" {
				others = append(others, fn.Name)
			}
		}
		if len(others) == 0 {
			continue
		}

		s, _ := manifest.Blob.Named(m, name)
		problem := fmt.Errorf("the R2 bucket %s is not shared with %s: each function has a separate blob store of that name; to use the files of %s, %s; "+
			"to keep them separate, set %s = {}",
			name, strings.Join(others, ", "), others[0], manifest.SharingAdvice(m, s, &perigee.Manifest{Name: others[0]}, s), s.Key())
		if _, exists := live.Blobs[name]; exists {
			warnings = append(warnings, problem.Error())
		} else {
			refusal = errors.Join(refusal, problem)
		}
	}
	return warnings, refusal
}

// liveManifest returns an empty manifest for a function that is not deployed.
func liveManifest(name string, functions []admin.FunctionStatus) *perigee.Manifest {
	for _, fn := range functions {
		if fn.Name == name {
			return &fn.Live.Manifest
		}
	}
	return &perigee.Manifest{}
}

// CheckJurisdiction returns an error if the function that owns a store may keep it outside a group of regions.
func CheckJurisdiction(s manifest.Store, group string, functions []admin.FunctionStatus) error {
	for _, owner := range functions {
		if owner.Name == s.Owner && !manifest.ResidesIn(owner.Policy(), group, perigee.BuiltinRegions()) {
			return fmt.Errorf("the %s has a jurisdiction, but its owner %s may store it elsewhere: give %[2]s placement.residency = [%q], or remove the jurisdiction",
				s, owner.Name, group)
		}
	}
	return nil
}
