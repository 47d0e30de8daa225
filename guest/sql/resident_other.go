//go:build !wasip1

package sql

func isResident() bool { return false }
