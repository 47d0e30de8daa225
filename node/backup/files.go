package backup

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// The first part of a file is written last, so a file is complete if it has that part.

func fileName(d perigee.Digest, edition string) string {
	return hex.EncodeToString(d[:]) + "-" + edition
}

// PutFile uploads the parts of a file that are missing or damaged. Several nodes may do so at once. open must return the same
// contents each time.
func (s *Site) PutFile(ctx context.Context, sealer *Sealer, d perigee.Digest, open func() (io.ReadCloser, int64, error)) error {
	name := filesDir + fileName(d, sealer.Edition)
	if err := s.bucket.Delete(ctx, s.markKey(name)); err != nil {
		return err
	}
	dir := s.dir + name + "/"
	stored, err := s.auditDir(ctx, dir)
	if asDamage(err) == nil {
		return err
	}
	// A node cannot read what it has uploaded, so a damaged local file must be noticed first.
	hash := digest.New()
	size, err := copyFile(hash, open)
	if err != nil {
		return err
	}
	if digest.FromHash(hash) != d {
		return fmt.Errorf("the local copy of %s is damaged", d)
	}
	put := func(number int64, content []byte) error {
		return s.repairPart(ctx, sealer, stored, &header{Key: partKey(dir, number), Size: size}, content)
	}
	var first []byte
	w := &partWriter{put: func(number int64, content []byte) error {
		if number == 0 {
			first = bytes.Clone(content)
			return nil
		}
		return put(number, content)
	}}
	if _, err := copyFile(w, open); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}
	if err := put(0, first); err != nil {
		return err
	}
	_, err = s.auditDir(ctx, dir)
	return err
}

// repairPart uploads a part of a file, unless it is intact.
func (s *Site) repairPart(ctx context.Context, sealer *Sealer, stored Listing, h *header, content []byte) error {
	switch _, err := s.auditPart(ctx, stored, h.Key); {
	case asDamage(err) == nil:
		return err
	case errors.Is(err, errMissing):
		if exists, err := s.has(ctx, h.Key); exists || err != nil { // another node may have uploaded it since the listing
			return err
		}
	default:
		if err := s.bucket.Delete(ctx, h.Key); err != nil {
			return err
		}
	}
	s.parts.Delete(h.Key)
	return s.putPart(ctx, sealer, h, content)
}

func copyFile(to io.Writer, open func() (io.ReadCloser, int64, error)) (int64, error) {
	r, size, err := open()
	if err != nil {
		return 0, err
	}
	defer r.Close()
	return io.CopyN(to, r, size)
}

// HasFile reports whether an edition of a file is complete.
func (s *Site) HasFile(ctx context.Context, d perigee.Digest, edition string) (bool, error) {
	return s.has(ctx, partKey(s.dir+filesDir+fileName(d, edition)+"/", 0))
}

func (s *Site) has(ctx context.Context, key string) (bool, error) {
	_, err := s.fetch(ctx, key, maxHeaderBytes)
	if errors.Is(err, errMissing) {
		return false, nil
	}
	return err == nil, err
}

// Files returns the editions of each file that has a directory, oldest first. They need not be complete.
func (s *Site) Files(ctx context.Context) (map[perigee.Digest][]string, error) {
	names, err := subdirectories(ctx, s.bucket, s.dir+filesDir)
	files := map[perigee.Digest][]string{}
	for _, name := range names {
		text, edition, _ := strings.Cut(name, "-")
		if d, err := hex.DecodeString(text); err == nil && len(d) == len(perigee.Digest{}) {
			files[perigee.Digest(d)] = append(files[perigee.Digest(d)], edition)
		}
	}
	return files, err
}

// completeFiles is like Files, without the editions whose upload has not ended.
func (s *Site) completeFiles(ctx context.Context) (map[perigee.Digest][]string, error) {
	files, err := s.Files(ctx)
	if err != nil {
		return nil, err
	}
	digests := slices.Collect(maps.Keys(files))
	checks := newReadAhead(ctx, int64(len(digests)), segmentsAhead, func(ctx context.Context, i int64) (editions []string, err error) {
		for _, edition := range files[digests[i]] {
			if has, err := s.HasFile(ctx, digests[i], edition); has || asDamage(err) != nil { // File names the damage
				editions = append(editions, edition)
			} else if err != nil {
				return nil, err
			}
		}
		return editions, nil
	})
	defer checks.Close()
	complete := map[perigee.Digest][]string{}
	for _, d := range digests {
		if complete[d], err = checks.next(); err != nil {
			return nil, err
		}
	}
	return complete, nil
}

// HasFile reports whether the destination has a complete upload of a file.
func (r *Reader) HasFile(d perigee.Digest) bool { return len(r.files[d]) > 0 }

// File opens a bundle, an engine or an image layer. Its parts are verified as they are read. The caller checks the digest.
func (r *Reader) File(ctx context.Context, d perigee.Digest) (io.ReadCloser, int64, error) {
	failure := fmt.Errorf("%w of the file %s", ErrNoCopy, d)
	for _, edition := range slices.Backward(r.files[d]) {
		dir := r.site.dir + filesDir + fileName(d, edition) + "/"
		first, err := r.site.fetch(ctx, partKey(dir, 0), maxObjectBytes)
		if err == nil {
			_, err = first.open(r.key)
		}
		if err == nil {
			return r.site.readParts(ctx, r.key, dir, first.Size), first.Size, nil
		}
		if !errors.Is(err, errMissing) {
			failure = err
		}
	}
	return nil, 0, failure
}
