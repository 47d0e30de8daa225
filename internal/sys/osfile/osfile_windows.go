package osfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// scannerPatience is how long an operation is repeated while a virus scanner or the search index may have the file open.
const scannerPatience = 2 * time.Second

// OpenFile is like os.OpenFile, for a file that may be renamed or deleted while it is open. Only the files of an os.Root
// are opened with FILE_SHARE_DELETE.
func OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	root, err := os.OpenRoot(filepath.Dir(name))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.OpenFile(filepath.Base(name), flag, perm)
}

// Rename is like os.Rename, but waits for a virus scanner.
func Rename(from, to string) error {
	return retry(func() error {
		err := os.Rename(from, to)
		if !isBusy(err) || filepath.Dir(from) != filepath.Dir(to) {
			return err
		}

		// Only a Root can replace a file that is open.
		root, errRoot := os.OpenRoot(filepath.Dir(to))
		if errRoot != nil {
			return err
		}
		defer root.Close()
		return root.Rename(filepath.Base(from), filepath.Base(to))
	})
}

// Remove is like os.Remove, but waits for a virus scanner.
func Remove(name string) error { return retry(func() error { return os.Remove(name) }) }

// RemoveAll is like os.RemoveAll, but waits for a virus scanner.
func RemoveAll(name string) error { return retry(func() error { return os.RemoveAll(name) }) }

func retry(operation func() error) error {
	deadline := time.Now().Add(scannerPatience)
	for pause := time.Millisecond; ; pause *= 2 {
		err := operation()
		if !isBusy(err) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(pause)
	}
}

func isBusy(err error) bool {
	return errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
}

// LinkDir creates a junction, because a symbolic link needs Developer Mode.
func LinkDir(target, link string) error {
	c := exec.Command("cmd.exe")
	c.SysProcAttr = &syscall.SysProcAttr{CmdLine: fmt.Sprintf(`cmd.exe /d /c mklink /J "%s" "%s"`, link, target)}
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("link %s to %s: %w: %s", link, target, err, out)
	}
	return nil
}

// Sync flushes a file to the disk. It does nothing for a directory, which Windows cannot flush.
func Sync(name string) error {
	if info, err := os.Stat(name); err != nil || info.IsDir() {
		return err
	}

	f, err := os.OpenFile(name, os.O_RDWR, 0) // a flush needs write access
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Owner reports that a file has no numeric owner.
func Owner(fs.FileInfo) (uid, gid int, known bool) { return 0, 0, false }

// ConfigDir returns %LOCALAPPDATA%. The usual directory for settings is copied to a company's profile server.
func ConfigDir() (string, error) { return os.UserCacheDir() }

// systemSharedDirs finds the folders that OneDrive or the user has moved.
func systemSharedDirs() (dirs []string) {
	for _, id := range []*windows.KNOWNFOLDERID{windows.FOLDERID_Desktop, windows.FOLDERID_Documents, windows.FOLDERID_Downloads} {
		if dir, err := windows.KnownFolderPath(id, 0); err == nil {
			dirs = append(dirs, dir)
		}
	}
	if oneDrive := os.Getenv("OneDrive"); oneDrive != "" {
		dirs = append(dirs, oneDrive)
	}
	return dirs
}
