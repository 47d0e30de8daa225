package join

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// A node's identity files cannot be fetched from peers, and a flipped bit must not disable the node. Each file
// therefore has a backup in copies/, consisting of a 32-byte BLAKE3 digest followed by the content. A valid original
// always wins and refreshes its backup, so operators can replace files. An invalid original is restored from its
// backup.

const (
	backupCopiesDir    = "copies"
	corruptFileSuffix  = ".bad"  // appended to the name of a corrupt file
	maxBackupCopyBytes = 1 << 20 // real identity files have a few KiB
)

// readOrRestore calls read for a group of related files. If that fails, it restores them from their backups and tries
// again. It returns the names of the restored files.
func (d Dir) readOrRestore(names []string, read func() error) (restored []string, err error) {
	if err = read(); err == nil {
		for _, name := range names {
			d.updateBackupCopy(name)
		}
		return nil, nil
	}
	var undo []func()
	for _, name := range names {
		good, ok := d.readBackupCopy(name)
		is, statErr := os.ReadFile(d.Path(name))
		if !ok || (statErr == nil && bytes.Equal(is, good)) {
			continue
		}
		if statErr == nil {
			_ = osfile.WriteSync(d.Path(name+corruptFileSuffix), is) // kept for diagnosis
			undo = append(undo, func() { _ = osfile.WriteSync(d.Path(name), is) })
		} else {
			undo = append(undo, func() { _ = os.Remove(d.Path(name)) })
		}
		if werr := osfile.WriteSync(d.Path(name), good); werr != nil {
			err = errors.Join(err, werr)
			break
		}
		restored = append(restored, name)
	}
	if len(restored) > 0 && read() == nil {
		return restored, nil
	}
	for _, f := range undo {
		f()
	}
	return nil, err
}

// updateBackupCopy updates the backup of a file. Errors are ignored, because a missing backup should not prevent startup.
func (d Dir) updateBackupCopy(name string) {
	b, err := os.ReadFile(d.Path(name))
	if err != nil {
		_ = os.Remove(filepath.Join(d.Path(backupCopiesDir), name))
		return
	}
	if old, ok := d.readBackupCopy(name); (ok && bytes.Equal(old, b)) || len(b) > maxBackupCopyBytes {
		return
	}
	sum := digest.Sum(b)
	if err := os.MkdirAll(d.Path(backupCopiesDir), 0o700); err == nil {
		_ = osfile.WriteSync(filepath.Join(d.Path(backupCopiesDir), name), append(sum[:], b...))
	}
}

// readBackupCopy returns the content of a backup if its digest is correct.
func (d Dir) readBackupCopy(name string) (content []byte, ok bool) {
	b, err := os.ReadFile(filepath.Join(d.Path(backupCopiesDir), name))
	sum := digest.Sum(nil)
	if err != nil || len(b) < len(sum) {
		return nil, false
	}
	sum = digest.Sum(b[len(sum):])
	return b[len(sum):], bytes.Equal(b[:len(sum)], sum[:])
}
