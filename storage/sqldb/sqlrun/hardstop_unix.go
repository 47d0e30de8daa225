//go:build unix

package sqlrun

import "golang.org/x/sys/unix"

func revokeAccess(mapping []byte) error { return unix.Mprotect(mapping, unix.PROT_NONE) }
