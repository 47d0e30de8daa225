//go:build !linux

package osfile

func preferDisk(usual, _ string) string { return usual }
