package restore

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/storage/backupfile"
)

// Serving returns the revision of a function that was serving at the time of the backup.
func (s *Source) Serving(fn *perigee.Function) *perigee.Revision {
	for _, rev := range fn.Kept {
		served := func(f backupfile.Fallback) bool { return f.Function == fn.Name && f.Serving == rev.ID }
		if slices.ContainsFunc(s.Backup.Fallbacks, served) && !join.OpensAccess(&fn.Live.Manifest, &rev.Manifest) {
			return rev
		}
	}
	return fn.Live
}

// Code is the files of a revision, in the temporary directory.
type Code struct {
	rev *perigee.Revision
	dir string
}

// ExtractCode unpacks and verifies the files of a revision. The caller closes the result.
func (s *Source) ExtractCode(ctx context.Context, rev *perigee.Revision) (*Code, error) {
	if err := s.CheckMachine(rev.Manifest.Name); err != nil {
		return nil, err
	}
	if !s.hasCode(rev) {
		return nil, s.errLacks("code", rev.Manifest.Name)
	}
	dir, err := os.MkdirTemp(osfile.ScratchDir(), "perigee-restore-")
	if err != nil {
		return nil, err
	}
	c := &Code{rev, dir}
	err = s.scan(ctx, join.FilesOf(rev), nil, backupfile.Handler{Bundle: func(d perigee.Digest, _ int64, r io.Reader) error {
		f, err := os.Create(c.path(d))
		if err != nil {
			return err
		}
		_, err = io.Copy(f, r)
		return errors.Join(err, f.Close())
	}})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("code of %s: %w", rev.Manifest.Name, err), c.Close())
	}
	return c, nil
}

func (s *Source) hasCode(rev *perigee.Revision) bool {
	return !slices.ContainsFunc(join.FilesOf(rev), func(d perigee.Digest) bool { return !s.Backup.HasBundle(d) })
}

func (c *Code) path(d perigee.Digest) string { return filepath.Join(c.dir, hex.EncodeToString(d[:])) }

// Deploy deploys the code as a new revision with the manifest m.
func (c *Code) Deploy(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, opt admin.DeployOptions, progress func(admin.DeployEvent)) (admin.Deployed, error) {
	archive, err := os.Open(c.path(c.rev.Bundle))
	if err != nil {
		return admin.Deployed{}, err
	}
	defer archive.Close()
	opt.Commit = c.rev.Commit
	opt.Restores = c.rev.OriginalID()
	opt.Force = true // the data waits for the message, even if the same code is live
	opt.Archive = archive
	opt.Layer = func(d perigee.Digest) (io.ReadSeekCloser, error) { return os.Open(c.path(d)) }
	if !m.Engine.IsZero() {
		opt.Engine = func() ([]byte, error) { return os.ReadFile(c.path(m.Engine)) }
	}
	return p.DeployWith(ctx, opt, m, c.rev.Bundle, c.rev.Size, archive, progress)
}

// Close deletes the files.
func (c *Code) Close() error { return os.RemoveAll(c.dir) }
