package bundle

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

const (
	// uploadPrefix marks the files in tmpDir that outlast a restart.
	uploadPrefix = "upload."

	uploadLifetime = time.Hour // after the last write
	maxUploads     = 64
	maxUploadBytes = 2 << 30 // the total size of all uploads
)

// Upload names the first bytes of a bundle, or all of them, that a user has sent ahead of a deploy. The bytes are not
// verified before CommitUpload, so each owner has a separate file.
type Upload struct {
	Function string
	Head     string // identifies the state of the function that the deploy replaces
	Owner    perigee.KeyID
	Bundle   perigee.Digest
}

// UploadInfo describes the file of an Upload.
type UploadInfo struct {
	Upload
	Size     int64
	Modified time.Time
}

// String returns the name of the upload's file.
func (u Upload) String() string {
	return uploadPrefix + strings.Join([]string{u.Function, u.Head, string(u.Owner), blobFileName(u.Bundle)}, ".")
}

// Uploads lists the uploads, with the most recently written first.
func (s *Store) Uploads() ([]UploadInfo, error) {
	entries, err := s.fs.ReadDir(s.path(tmpDir))
	if err != nil {
		return nil, fmt.Errorf("list uploads: %w", err)
	}

	var list []UploadInfo
	for _, e := range entries {
		name, isUpload := strings.CutPrefix(e.Name(), uploadPrefix)
		parts := strings.Split(name, ".")
		if !isUpload || len(parts) != 4 {
			continue
		}

		d, errName := perigee.ParseDigest("b3:" + parts[3])
		info, errInfo := e.Info()
		if errName == nil && errInfo == nil {
			list = append(list, UploadInfo{Upload{parts[0], parts[1], perigee.KeyID(parts[2]), d}, info.Size(), info.ModTime()})
		}
	}
	slices.SortFunc(list, func(a, b UploadInfo) int { return b.Modified.Compare(a.Modified) })
	return list, nil
}

// AppendUpload continues an upload that has offset bytes. It keeps the bytes that arrive before an error. Only one call at
// a time may write to an upload.
func (s *Store) AppendUpload(ctx context.Context, u Upload, offset int64, r io.Reader) (err error) {
	path := s.path(tmpDir, u.String())
	f, err := s.fs.Append(path)
	if vfs.NotExist(err) {
		f, err = s.fs.Create(path)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() != offset {
		return fmt.Errorf("the upload continues at byte %d, not %d", info.Size(), offset)
	}

	_, err = io.Copy(f, contextReader{ctx, r})
	return err
}

// OpenUpload opens an upload as the base of a difference.
func (s *Store) OpenUpload(u Upload) (vfs.File, error) { return s.fs.Open(s.path(tmpDir, u.String())) }

// OpenUnverified opens a blob for making or applying a difference, whose result is verified instead.
func (s *Store) OpenUnverified(d perigee.Digest) (vfs.File, error) {
	f, _, err := s.open(d)
	return f, err
}

// CommitUpload verifies an upload and stores it as a bundle. A correct upload is kept, in case its deploy fails.
func (s *Store) CommitUpload(ctx context.Context, u Upload, size int64) error {
	f, err := s.OpenUpload(u)
	if err != nil {
		return err
	}
	defer f.Close()

	// Put does not read a bundle that is stored already, but the owner must prove that it has the content.
	if err := copyVerified(ctx, io.Discard, u.Bundle, size, f); err != nil {
		if ctx.Err() != nil {
			return err
		}
		return errors.Join(err, s.removeUpload(u))
	}
	return s.Put(ctx, u.Bundle, size, io.NewSectionReader(f, 0, size))
}

// PruneUploads removes the uploads that have expired or are not needed, and the oldest ones beyond the limits.
func (s *Store) PruneUploads(now time.Time, needed func(UploadInfo) bool) error {
	list, err := s.Uploads()
	var count, bytes int64
	for _, u := range list {
		fits := count < maxUploads && bytes+u.Size <= maxUploadBytes
		if fits && now.Sub(u.Modified) < uploadLifetime && needed(u) {
			count, bytes = count+1, bytes+u.Size
			continue
		}
		err = errors.Join(err, s.removeUpload(u.Upload))
	}
	return err
}

func (s *Store) removeUpload(u Upload) error { return s.fs.Remove(s.path(tmpDir, u.String())) }
