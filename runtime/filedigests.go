package runtime

import (
	"os"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// fileDigests remembers the digests of compiled code, so that loading or waking a function does not hash the 50 MB of
// its language engine again. Damage that leaves a file's metadata unchanged is caught by the checksum that wazero
// verifies when it maps the code. The zero value is ready to use.
type fileDigests struct {
	mu     sync.Mutex // guards byName
	byName map[string]hashedFile
}

type hashedFile struct {
	info   os.FileInfo
	digest perigee.Digest
}

const (
	maxFileDigests = 4096

	// modTimeGranularity is how long after a write a second one may leave a file's modification time unchanged.
	modTimeGranularity = 2 * time.Second
)

// digest is like digestFile, but reads the file only if it has changed.
func (f *fileDigests) digest(name string) (perigee.Digest, perigee.Bytes, error) {
	now := time.Now()
	info, err := os.Stat(name)
	if err != nil {
		return perigee.Digest{}, 0, err
	}

	f.mu.Lock()
	known, ok := f.byName[name]
	f.mu.Unlock()
	if ok && isUnchangedFile(known.info, info) {
		return known.digest, perigee.Bytes(info.Size()), nil
	}

	// A recently written file is not cached, because another write might not change its modification time.
	d, size, err := digestFile(name)
	if err == nil && now.Sub(info.ModTime()) > modTimeGranularity {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.byName == nil || len(f.byName) >= maxFileDigests {
			f.byName = map[string]hashedFile{}
		}
		f.byName[name] = hashedFile{info, d}
	}
	return d, size, err
}

func isUnchangedFile(before, now os.FileInfo) bool {
	return os.SameFile(before, now) && before.Size() == now.Size() && before.ModTime().Equal(now.ModTime())
}
