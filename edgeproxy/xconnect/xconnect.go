// Package xconnect enables extended CONNECT (RFC 8441) in net/http's HTTP/2 server, which browsers use to open
// WebSockets. net/http reads the setting from GODEBUG only during its initialization (Go issue 71128). Packages whose
// imports are ready are initialized in import path order (The Go Programming Language Specification, "Program
// initialization"), so this package, which has almost no dependencies, runs before net/http.
package xconnect

import (
	"os"
	"strings"
)

const godebugSetting = "http2xconnect="

// Set reports whether extended CONNECT is enabled. An operator can disable it in GODEBUG.
var Set = enableExtendedConnect()

func enableExtendedConnect() bool {
	old := os.Getenv("GODEBUG")
	switch {
	case strings.Contains(old, godebugSetting):
		return strings.Contains(old, godebugSetting+"1")
	case old != "":
		old += ","
	}
	return os.Setenv("GODEBUG", old+godebugSetting+"1") == nil
}
