package backup

import (
	"context"

	"github.com/perigee-edge/perigee"
)

// The parts of a file can come from several nodes, so no writer knows their tally. A process reads the header of each part once,
// and compares later listings with the one that it had then.

// checkedPart describes a part of a file that was found intact.
type checkedPart struct {
	size, fileSize int64
	etag           string
}

// ListFiles returns the parts of all files.
func (s *Site) ListFiles(ctx context.Context) (Listing, error) {
	entries, err := s.bucket.Walk(ctx, s.dir+filesDir)
	return byKey(s.dir+filesDir, entries), err
}

// AuditFile returns a DamageError if a part of a file is missing, archived or changed.
func (s *Site) AuditFile(ctx context.Context, stored Listing, d perigee.Digest, edition string) error {
	return s.auditParts(ctx, stored, s.dir+filesDir+fileName(d, edition)+"/")
}

// auditDir is like AuditFile with a listing of its own.
func (s *Site) auditDir(ctx context.Context, dir string) (Listing, error) {
	entries, err := s.bucket.List(ctx, dir, "", 0)
	if err != nil {
		return nil, err
	}
	stored := byKey(dir, entries)
	return stored, s.auditParts(ctx, stored, dir)
}

func (s *Site) auditParts(ctx context.Context, stored Listing, dir string) (err error) {
	var size int64
	for number := int64(0); number < partCount(size) && err == nil; number++ {
		size, err = s.auditPart(ctx, stored, partKey(dir, number))
	}
	return err
}

// auditPart returns the size of the whole file.
func (s *Site) auditPart(ctx context.Context, stored Listing, key string) (int64, error) {
	var found findings
	e := stored[key]
	found.add(key, e)
	if found.damage != nil {
		return 0, found.damage
	}
	limit := maxHeaderBytes
	if known, ok := s.parts.Load(key); ok {
		if p := known.(checkedPart); p.size == e.Size && p.etag == e.ETag {
			return p.fileSize, nil
		}
		limit = maxObjectBytes // it is damaged, or another node has uploaded it again
	}
	o, err := s.fetch(ctx, key, limit)
	if err == nil && o.partial && int64(len(o.raw)-len(o.body)+o.Length) != e.Size { // as in all parts from releases before 0.6
		limit = maxObjectBytes
		o, err = s.fetch(ctx, key, limit)
	}
	if err == nil && (!o.partial || limit == maxObjectBytes) {
		err = o.verify()
	}
	if err != nil {
		return 0, err
	}
	s.parts.Store(key, checkedPart{e.Size, o.Size, e.ETag})
	return o.Size, nil
}
