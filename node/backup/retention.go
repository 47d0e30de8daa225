package backup

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// deleteBatch is the number of keys that S3 deletes in one request.
const deleteBatch = 1000

// Now returns the time of the S3 service, which is the modification time of a new object.
func (s *Site) Now(ctx context.Context, self perigee.NodeID) (time.Time, error) {
	key := s.dir + clockDir + string(self)
	if err := s.ensure(ctx, key, []byte("now\n")); err != nil { // a leftover is older, which only delays deletions
		return time.Time{}, err
	}
	entries, err := s.bucket.List(ctx, s.dir+clockDir, "", 0)
	for _, e := range entries {
		if e.Name == string(self) {
			return e.Modified, s.bucket.Delete(ctx, key)
		}
	}
	return time.Time{}, cmp.Or(err, fmt.Errorf("the S3 service does not list %s", key))
}

// Prune deletes the objects that no restore as of the cutoff or later needs. It keeps the copy that was the newest at the
// cutoff, however old that is, and deletes nothing unless that copy has all its parts.
//
// It returns the next cutoff for which it would delete more, or zero if that takes a new copy.
func (st Stream) Prune(ctx context.Context, cutoff time.Time) (next time.Time, err error) {
	head, _, err := st.intactUpTo(ctx, maxSegment)
	if head == nil || head.Copy.Adopted == 1 {
		return next, err
	}
	kept, _, err := st.search(ctx, cutoff)
	if err != nil {
		return next, err
	}
	copies, err := subdirectories(ctx, st.site.bucket, st.dir+copiesDir)
	if err != nil {
		return next, err
	}
	if kept == nil {
		return st.nextCutoff(ctx, head, copies, "", cutoff)
	}
	parts, err := st.site.bucket.List(ctx, st.copyDir(kept.Copy.ID), "", 0)
	if err != nil {
		return next, err
	}
	if len(parts) > 0 && parts[0].Modified.After(cutoff) { // the clock of its writer was behind
		return parts[0].Modified, nil
	}
	if int64(len(parts)) >= partCount(kept.Copy.Bytes) {
		err = st.deleteBefore(ctx, kept.Copy, copies)
	}
	if err != nil || kept.Copy.ID == head.Copy.ID {
		return next, err
	}
	return st.nextCutoff(ctx, head, copies, kept.Copy.ID, cutoff)
}

// nextCutoff returns roughly the time of the copy that follows the kept one.
func (st Stream) nextCutoff(ctx context.Context, head *Segment, copies []string, kept string, cutoff time.Time) (time.Time, error) {
	for _, id := range copies {
		if id <= kept {
			continue
		}
		parts, err := st.site.bucket.List(ctx, st.copyDir(id), "", 1)
		if err != nil {
			return cutoff, err
		}
		if len(parts) > 0 && parts[0].Modified.After(cutoff) {
			return parts[0].Modified, nil
		}
	}
	return head.Copy.Time, nil
}

// deleteBefore deletes the segments and copies that precede a copy.
func (st Stream) deleteBefore(ctx context.Context, kept Copy, copies []string) error {
	if err := st.site.deleteAfter(ctx, st.dir+logDir, pastSegment(kept.From)); err != nil {
		return err
	}
	for _, id := range copies {
		if id < kept.ID {
			if err := st.site.deleteDir(ctx, st.copyDir(id)); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteDir deletes a directory without subdirectories.
func (s *Site) deleteDir(ctx context.Context, dir string) error { return s.deleteAfter(ctx, dir, "") }

func (s *Site) deleteAfter(ctx context.Context, dir, after string) error {
	for {
		entries, err := s.bucket.List(ctx, dir, after, deleteBatch)
		if err != nil || len(entries) == 0 {
			return err
		}
		var keys []string
		for _, e := range entries {
			if e.Name <= after {
				return fmt.Errorf("the S3 service does not list %s in order", dir)
			}
			keys, after = append(keys, dir+e.Name), e.Name
		}
		if err := s.bucket.Delete(ctx, keys...); err != nil || len(entries) < deleteBatch {
			return err
		}
	}
}

// Needs says which directories belong to the present cluster.
type Needs struct {
	Node  func(perigee.NodeID) bool
	Group func(name string) bool
	File  func(d perigee.Digest, edition string) bool
}

// Sweep marks the directories that the cluster no longer needs, and deletes those that were marked before the cutoff.
func (s *Site) Sweep(ctx context.Context, needs Needs, cutoff time.Time) error {
	needed, err := s.survey(ctx, needs)
	if err != nil {
		return err
	}
	marks, err := s.bucket.List(ctx, s.dir+unusedDir, "", 0)
	if err != nil {
		return err
	}
	marked := map[string]time.Time{}
	for _, m := range marks {
		marked[s.dir+unusedDir+m.Name] = m.Modified
	}
	for name, isNeeded := range needed {
		switch since := marked[s.markKey(name)]; {
		case isNeeded && !since.IsZero():
			err = s.bucket.Delete(ctx, s.markKey(name))
		case isNeeded:
		case since.IsZero():
			err = s.ensure(ctx, s.markKey(name), []byte("unused\n"))
		case since.Before(cutoff):
			err = s.deleteUnused(ctx, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// survey returns all directories, and whether each is needed.
func (s *Site) survey(ctx context.Context, needs Needs) (map[string]bool, error) {
	needed := map[string]bool{}
	for dir, needs := range map[string]func(string) bool{
		nodesDir:  func(name string) bool { return needs.Node(perigee.NodeID(name)) },
		groupsDir: needs.Group,
	} {
		names, err := subdirectories(ctx, s.bucket, s.dir+dir)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			needed[dir+name] = needs(name)
		}
	}
	files, err := s.Files(ctx)
	for d, editions := range files {
		for _, edition := range editions {
			needed[filesDir+fileName(d, edition)] = needs.File(d, edition)
		}
	}
	return needed, err
}

func (s *Site) markKey(name string) string {
	return s.dir + unusedDir + strings.Replace(name, "/", ".", 1)
}

// Unmark cancels the deletion of a stream that is in use again.
func (st Stream) Unmark(ctx context.Context) error {
	return st.site.bucket.Delete(ctx, st.site.markKey(st.name))
}

func (s *Site) deleteUnused(ctx context.Context, name string) (err error) {
	if strings.HasPrefix(name, filesDir) {
		err = s.deleteDir(ctx, s.dir+name+"/")
	} else {
		err = s.stream(name, FirstHistory).delete(ctx)
	}
	if err != nil {
		return err
	}
	return s.bucket.Delete(ctx, s.markKey(name))
}

func (st Stream) delete(ctx context.Context) error {
	copies, err := subdirectories(ctx, st.site.bucket, st.dir+copiesDir)
	if err != nil {
		return err
	}
	dirs := []string{st.dir + logDir, st.dir + claimsDir}
	for _, id := range copies {
		dirs = append(dirs, st.copyDir(id))
	}
	for _, dir := range dirs {
		if err := st.site.deleteDir(ctx, dir); err != nil {
			return err
		}
	}
	return nil
}
