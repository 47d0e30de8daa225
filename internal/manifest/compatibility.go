package manifest

import (
	"fmt"
	"slices"
)

// CurrentCompatibility is the value of Manifest.Compatibility in every new record. It selects nothing here, but nodes of 0.10 would take an
// empty value for the defaults of 0.4.
const CurrentCompatibility = "0.10"

// recordedReleases are the values that stored revisions may have.
var recordedReleases = []string{"0.3", "0.4", "0.5", "0.6", "0.7", "0.8", "0.9", CurrentCompatibility}

// CheckCompatibility returns an error unless a revision may have recorded the release.
func CheckCompatibility(release string) error {
	if !slices.Contains(recordedReleases, release) {
		return fmt.Errorf("unknown release %.20q: remove the key, or set it to %q", release, CurrentCompatibility)
	}
	return nil
}
