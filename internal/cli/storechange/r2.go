package storechange

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// UnsharedBuckets warns about those of a Worker's R2 buckets that other functions name too. R2 would share them. It ignores
// environments, whose data is meant to be separate.
func UnsharedBuckets(m *perigee.Manifest, r2 []string, functions []admin.FunctionStatus) (warnings []string) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(r2))) {
		var others []string
		for _, fn := range functions {
			if _, ok := fn.Live.Manifest.Blobs[name]; ok && fn.Name != m.Name && fn.Live.Manifest.Environment.Name == "" && m.Environment.Name == "" {
				others = append(others, fn.Name)
			}
		}
		if len(others) > 0 {
			warnings = append(warnings, fmt.Sprintf("the R2 bucket %s is not shared with %s: each function has a separate blob store of that name; "+
				"to use the same files, let one function own them and call it through a service binding", name, strings.Join(others, ", ")))
		}
	}
	return warnings
}
