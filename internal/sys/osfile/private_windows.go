package osfile

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"unsafe"

	"golang.org/x/sys/windows"
)

// MakePrivate replaces the access list that a file has inherited with one for only the current user and the system.
func MakePrivate(name string) error {
	user, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return fmt.Errorf("find the current user: %w", err)
	}
	descriptor, err := windows.SecurityDescriptorFromString("D:P(A;;FA;;;" + user.User.Sid.String() + ")(A;;FA;;;SY)")
	if err != nil {
		return err
	}
	wideName, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return err
	}

	const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	file, err := windows.CreateFile(wideName, windows.GENERIC_READ|windows.WRITE_DAC, shareAll, nil, windows.OPEN_EXISTING, 0, 0)
	if err != nil {
		return fmt.Errorf("restrict access to %s: %w", name, err)
	}
	defer windows.CloseHandle(file)

	// Under Wine, SetNamedSecurityInfo would add the inherited entries again.
	const protectedList = windows.DACL_SECURITY_INFORMATION | windows.PROTECTED_DACL_SECURITY_INFORMATION
	err = windows.SetKernelObjectSecurity(file, protectedList, descriptor)
	lacksAccessLists := errors.Is(err, windows.ERROR_NOT_SUPPORTED) || errors.Is(err, windows.ERROR_INVALID_FUNCTION)
	if err != nil && !lacksAccessLists {
		return fmt.Errorf("restrict access to %s: %w", name, err)
	}
	return nil
}

// everybody lists the groups to which any user of the machine belongs.
var everybody = []windows.WELL_KNOWN_SID_TYPE{windows.WinWorldSid, windows.WinAuthenticatedUserSid, windows.WinBuiltinUsersSid}

// CheckPrivate returns an error with the remedy if all users may read a file, as they may in most folders outside a profile.
func CheckPrivate(name string, _ fs.FileInfo) error {
	descriptor, err := windows.GetNamedSecurityInfo(name, windows.SE_FILE_OBJECT, windows.DACL_SECURITY_INFORMATION)
	if err != nil || descriptor == nil {
		return nil // the file system has no access lists
	}
	list, _, err := descriptor.DACL()
	if err != nil || list == nil {
		return nil
	}

	for i := range uint32(list.AceCount) {
		var entry *windows.ACCESS_ALLOWED_ACE
		if err := windows.GetAce(list, i, &entry); err != nil {
			return err
		}

		allowsReading := entry.Header.AceType == windows.ACCESS_ALLOWED_ACE_TYPE && entry.Mask&windows.FILE_READ_DATA != 0
		if allowsReading && slices.ContainsFunc(everybody, (*windows.SID)(unsafe.Pointer(&entry.SidStart)).IsWellKnown) {
			return fmt.Errorf(`the file is accessible to other users: run in PowerShell: icacls "%s" /inheritance:r /grant:r "${env:USERNAME}:F"`, name)
		}
	}
	return nil
}
