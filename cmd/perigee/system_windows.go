// pnpm links packages with junctions. Without these settings, Go neither reports nor resolves them as links, so a junction
// could lead out of a project unnoticed.
//
//go:debug winsymlink=0
//go:debug winreadlinkvolume=0

package main

import "golang.org/x/sys/windows"

// The older console prints escape sequences, such as those of a progress line, unless it is asked to interpret them.
func init() {
	for _, console := range []windows.Handle{windows.Stdout, windows.Stderr} {
		var mode uint32
		if windows.GetConsoleMode(console, &mode) == nil {
			_ = windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) // Windows 10 and later have it
		}
	}
}
