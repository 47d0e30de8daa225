package storechange

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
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
			warnings = append(warnings, fmt.Sprintf("the R2 bucket %s is not shared with %s: each function has a separate blob store of that name; "+
				"to use the files of %[3]s, set blob.%[1]s.allowed_functions = [%[4]q] in its perigee.toml, and blob.%[1]s.function = %[3]q in that of %[4]s",
				name, strings.Join(others, ", "), others[0], m.Name))
		}
	}
	return warnings
}
