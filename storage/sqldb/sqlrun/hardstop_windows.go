package sqlrun

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/windows"
)

// revokeAccess goes through the mapping's allocations, because each call can change only one, and only its committed pages.
func revokeAccess(mapping []byte) error {
	start := uintptr(unsafe.Pointer(unsafe.SliceData(mapping)))
	end := start + uintptr(len(mapping))

	// Before Windows 10 version 1803, SQLite's memory is on Go's heap.
	if windows.NewLazySystemDLL("kernelbase.dll").NewProc("VirtualAlloc2").Find() != nil {
		return errors.ErrUnsupported
	}

	var region windows.MemoryBasicInformation
	for at := start; at < end; at += region.RegionSize {
		if err := windows.VirtualQuery(at, &region, unsafe.Sizeof(region)); err != nil {
			return err
		}
		if region.State != windows.MEM_COMMIT {
			continue
		}
		if err := windows.VirtualProtect(at, min(region.RegionSize, end-at), windows.PAGE_NOACCESS, new(uint32)); err != nil {
			return err
		}
	}
	return nil
}
