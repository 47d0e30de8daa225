//go:build !linux

package replica

import "time"

// suspendedTime is unknown here, so only the wall clock shows a suspension.
func suspendedTime() time.Duration { return 0 }
