package guest

import "syscall"

// Under WASI, package time looks for time zone files only in ZONEINFO. Set it before the function's package-level
// variables load a zone.
func init() {
	if _, set := syscall.Getenv("ZONEINFO"); !set {
		_ = syscall.Setenv("ZONEINFO", "/usr/share/zoneinfo") // fails only for invalid names
	}
}
