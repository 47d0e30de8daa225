package restore

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// lossesUnder describes how the live settings would expire data that was saved under other ones.
func lossesUnder(live, saved *perigee.Manifest) (losses []string) {
	const removed = "the live revision no longer has the %s %s, so its restored data is unreachable and will be deleted"
	for stored, was := range manifest.ByStoredName(saved.State) {
		switch now, declared := manifest.FindStored(live.State, stored); {
		case was.Store != "": // no backup has it
		case !declared || now.Store != "":
			losses = append(losses, fmt.Sprintf(removed, "bucket", stored))
		case isShorter(now.TTL, was.TTL):
			losses = append(losses, fmt.Sprintf("the live revision gives the bucket %s a shorter ttl of %v, so the restored values that are older expire immediately", stored, now.TTL))
		}
	}
	for stored, was := range manifest.ByStoredName(saved.SQL) {
		if _, declared := manifest.FindStored(live.SQL, stored); !declared && was.Function == "" {
			losses = append(losses, fmt.Sprintf(removed, "database", stored))
		}
	}
	for stored, was := range manifest.ByStoredName(saved.Blobs) {
		if _, declared := manifest.FindStored(live.Blobs, stored); !declared && was.Function == "" {
			losses = append(losses, fmt.Sprintf(removed, "blob store", stored))
		}
	}
	for _, namespace := range manifest.DeletedNamespaces(live) {
		if class, ok := manifest.ClassOf(saved, namespace); ok {
			losses = append(losses, fmt.Sprintf(removed, "class", class))
		}
	}
	slices.Sort(losses)
	return losses
}

// isShorter compares two TTLs, where 0 is the longest.
func isShorter(a, b perigee.Duration) bool { return a > 0 && (b == 0 || a < b) }
