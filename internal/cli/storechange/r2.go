package storechange

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/objectaccess"
	"github.com/perigee-edge/perigee/internal/cluster/storekind"
	"github.com/perigee-edge/perigee/node/admin"
)

// UnsharedBuckets warns about those of a Worker's R2 buckets of which other functions own one too. R2 would share them. It
// ignores environments, whose data is meant to be separate.
func UnsharedBuckets(m *perigee.Manifest, r2 []string, functions []admin.FunctionStatus) (warnings []string) {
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
		if len(others) > 0 {
			s, _ := storekind.Blob.Named(m, name)
			warnings = append(warnings, fmt.Sprintf("the R2 bucket %s is not shared with %s: each function has a separate blob store of that name; to use the files of %s, %s",
				name, strings.Join(others, ", "), others[0], storekind.SharingAdvice(m, s, &perigee.Manifest{Name: others[0]}, s)))
		}
	}
	return warnings
}

// CheckJurisdiction returns an error if the function that owns a store may keep it outside a group of regions.
func CheckJurisdiction(s storekind.Store, group string, functions []admin.FunctionStatus) error {
	for _, owner := range functions {
		if owner.Name == s.Owner && !objectaccess.ResidesIn(owner.Policy(), group, perigee.BuiltinRegions()) {
			return fmt.Errorf("the %s has a jurisdiction, but its owner %s may store it elsewhere: give %[2]s placement.residency = [%q], or remove the jurisdiction",
				s, owner.Name, group)
		}
	}
	return nil
}
