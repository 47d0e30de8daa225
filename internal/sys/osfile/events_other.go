//go:build !linux

package osfile

// HasReliableEvents reports whether a directory's file events are known to cover all edits. Only Linux can tell.
func HasReliableEvents(string) bool { return false }
