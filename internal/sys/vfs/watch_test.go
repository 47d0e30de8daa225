package vfs_test

import (
	"errors"
	"syscall"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

func TestWatchDiskFullReportsOnlyDiskFullErrors(t *testing.T) {
	sim := simdisk.New()
	var heard int
	fsys := vfs.WatchDiskFull(sim, func(err error) {
		heard++
		if !vfs.IsDiskFull(err) {
			t.Errorf("heard of %v", err)
		}
	})
	if err := vfs.Replace(fsys, "/a", []byte("x")); err != nil || heard != 0 {
		t.Fatalf("with room: %v, heard %d times", err, heard)
	}
	for _, op := range []string{"create", "append", "write", "sync", "close", "rename", "mkdir", "syncdir"} {
		for _, fault := range []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EIO} {
			heard = 0
			sim.SetFail(func(at, _ string) error {
				if at == op {
					return fault
				}
				return nil
			})
			err := vfs.Replace(fsys, "/a", []byte("y"))
			if op == "mkdir" {
				err = fsys.MkdirAll("/d")
			} else if op == "append" {
				_, err = fsys.Append("/a")
			}
			if !errors.Is(err, fault) || (heard > 0) != vfs.IsDiskFull(fault) {
				t.Errorf("%s with %v: %v, heard %d times", op, fault, err, heard)
			}
			sim.SetFail(nil)
		}
	}
}
