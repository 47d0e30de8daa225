package restore

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// withInput lets use read the input any number of times. Unless it is a regular file, it is copied to the temporary directory.
// That copy has no name and is encrypted, because a function's hard rules may not allow its data on this machine's disk.
func withInput(in io.Reader, use func(open func() io.Reader) error) error {
	if f, ok := in.(*os.File); ok {
		info, errStat := f.Stat()
		start, errSeek := f.Seek(0, io.SeekCurrent)
		if errStat == nil && errSeek == nil && info.Mode().IsRegular() {
			return use(func() io.Reader { return io.NewSectionReader(f, start, info.Size()-start) })
		}
	}
	f, err := osfile.CreateTemp(osfile.ScratchDir(), "perigee-import-")
	if err != nil {
		return err
	}
	if os.Remove(f.Name()) != nil { // some file systems cannot remove an open file
		defer os.Remove(f.Name())
	}
	defer f.Close()
	key := make([]byte, 32)
	_, _ = rand.Read(key)          // never fails
	block, _ := aes.NewCipher(key) // the length is valid
	stream := func() cipher.Stream { return cipher.NewCTR(block, make([]byte, aes.BlockSize)) }
	size, err := io.Copy(cipher.StreamWriter{S: stream(), W: f}, in)
	if err != nil {
		return fmt.Errorf("nothing was written: copy the input to the temporary directory: %w", err)
	}
	return use(func() io.Reader { return cipher.StreamReader{S: stream(), R: io.NewSectionReader(f, 0, size)} })
}

// CreateUndoFile refuses an existing file, which may have the only copy of the data from before an earlier attempt. For the
// path "", it returns nil.
func CreateUndoFile(path string) (*os.File, error) {
	if path == "" {
		return nil, nil
	}
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// CloseUndoFile returns the path of a file, which may be nil. It deletes an empty one, and returns "".
func CloseUndoFile(f *os.File) (path string, err error) {
	if f == nil {
		return "", nil
	}
	if info, err := f.Stat(); err == nil && info.Size() == 0 {
		return "", errors.Join(f.Close(), os.Remove(f.Name()))
	}
	return f.Name(), errors.Join(f.Sync(), f.Close())
}
