package edgeproxy

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"

	"github.com/caddyserver/certmagic"
)

// certStorage is certmagic's file storage with checksums and in-memory locks. Only one process uses the directory, and
// lock files left by a crash would delay the next start.
type certStorage struct {
	certmagic.FileStorage

	writeMu sync.RWMutex // held for reading by Store, and for writing by cleanupStorage.Delete

	mu    sync.Mutex // guards locks
	locks map[string]chan struct{}
}

func newCertStorage(dir string) *certStorage {
	return &certStorage{FileStorage: certmagic.FileStorage{Path: dir}, locks: map[string]chan struct{}{}}
}

// Store implements certmagic.Storage. It prefixes the value with its SHA-256.
func (s *certStorage) Store(ctx context.Context, key string, value []byte) error {
	sum := sha256.Sum256(value)
	s.writeMu.RLock()
	defer s.writeMu.RUnlock()
	return s.FileStorage.Store(ctx, key, append(sum[:], value...))
}

// Load implements certmagic.Storage. A corrupt file is reported as missing, so that it is recreated.
func (s *certStorage) Load(ctx context.Context, key string) ([]byte, error) {
	b, err := s.FileStorage.Load(ctx, key)
	if err != nil {
		return nil, err
	}
	if len(b) >= sha256.Size {
		if sum := sha256.Sum256(b[sha256.Size:]); bytes.Equal(sum[:], b[:sha256.Size]) {
			return b[sha256.Size:], nil
		}
	}
	_ = s.FileStorage.Delete(ctx, key) // otherwise certmagic would find the corrupt file again
	return nil, fmt.Errorf("load %s: checksum mismatch: %w", key, fs.ErrNotExist)
}

// Lock acquires the named lock, waiting until it is free or ctx is canceled.
func (s *certStorage) Lock(ctx context.Context, name string) error {
	for {
		s.mu.Lock()
		held, ok := s.locks[name]
		if !ok {
			s.locks[name] = make(chan struct{}) // closed by Unlock
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		select {
		case <-held:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// TryLock acquires the named lock if it is free.
func (s *certStorage) TryLock(_ context.Context, name string) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.locks[name]; ok {
		return false, nil
	}
	s.locks[name] = make(chan struct{})
	return true, nil
}

// Unlock releases the named lock.
func (s *certStorage) Unlock(_ context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if held, ok := s.locks[name]; ok {
		delete(s.locks, name)
		close(held)
	}
	return nil
}

// cleanupStorage is the storage for certmagic.CleanStorage. That function deletes a host's directory after finding it
// empty, although a handshake may be storing the host's first certificate there.
type cleanupStorage struct{ *certStorage }

// Delete deletes a file or an empty directory. It waits for writes in progress, and keeps a directory that has files.
func (s cleanupStorage) Delete(_ context.Context, key string) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	err := os.Remove(s.Filename(key))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) { // ErrExist matches ENOTEMPTY
		return nil
	}
	return err
}
