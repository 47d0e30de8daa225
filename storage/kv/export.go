package kv

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// exportBarrierWait is how long an export waits for its replica to confirm that it is current.
const exportBarrierWait = time.Second

// Export writes a bucket on this node or in NATS as JSON Lines of Exported, oldest write first. id is a KeptStore.ID, and the
// bucket may have any role. A SQL database is written as a SQLite file, and a blob store as a tar archive.
func (s *Service) Export(function, id string, w io.Writer) error {
	name, remote := strings.CutPrefix(id, nats.RemoteID(function, ""))
	if m, _ := s.manifestFor(s.cfg.View(), function, name); remote && m != nil && s.inNATS(m, name) {
		b, err := s.openRemote(function, name, manifest.ByStoredName(m.State)[name])
		if err != nil {
			return err
		}
		return export(natsKeyspace{stream: b, clock: s.cfg.Clock}, w, map[string]bool{})
	}

	st, err := s.groups.OpenExisting()
	if err != nil {
		return err
	}
	if st != nil {
		if found, err := s.exportFromCopies(st, function, id, w); err != nil || found {
			return err
		}
		if found, err := s.exportUnconverted(function, id, w); err != nil || found {
			return err
		}
	}
	return group.Errorf(http.StatusNotFound, "%s has no bucket %q of %s: `perigee state ls` lists them", s.cfg.Self.ID, id, function)
}

// exportFromCopies exports a store from the function's replica, or else from the first intact set-aside copy that has it.
// If id names a set-aside copy, only that one is searched.
func (s *Service) exportFromCopies(st *group.Storage, function, id string, w io.Writer) (bool, error) {
	if err := st.Replicas.EnsureOpen(function); err != nil {
		return false, err
	}

	label, aside, _ := strings.Cut(id, asideIDSeparator)
	if g := st.Replicas.Group(function); g != nil && aside == "" {
		ctx, cancel := context.WithTimeout(context.Background(), exportBarrierWait)
		_ = g.Barrier(ctx) // ignore errors, because an export must also work on a follower and without a majority
		cancel()
		if found, err := exportFrom(s.cfg.Clock, g, label, w); err != nil || found {
			return found, err
		}
	}

	unused, err := st.Replicas.Unused()
	if err != nil {
		return false, err
	}
	for _, stored := range unused {
		if stored.Name != function || stored.Damaged {
			continue
		}
		if aside != "" && aside != group.AsideID(stored) {
			continue
		}

		db := store.Open(stored.Dir)
		found, err := exportFrom(s.cfg.Clock, db, label, w)
		db.Close()
		if err != nil || found {
			return found, err
		}
	}
	return false, nil
}

// export writes a bucket's values. If the bucket can change meanwhile, written records the keys to avoid duplicates.
func export(k keyspace, w io.Writer, written map[string]bool) error {
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false)
	for from := uint64(1); from > 0; {
		list, next, err := k.scan(store.Range{From: from, Limit: maxKeysPerPage, Values: true})
		if err != nil {
			return err
		}
		for _, e := range list {
			if !e.HasValue(k.limits(), k.now()) || written[e.Key] {
				continue
			}
			if written != nil {
				written[e.Key] = true
			}
			line := perigee.ExportedKey{Key: e.Key, Type: e.Type, ETag: e.Version.ETag(), Modified: e.Time}
			if utf8.Valid(e.Value) {
				line.Value = new(string(e.Value))
			} else {
				line.Base64 = e.Value
			}
			if err := out.Encode(line); err != nil {
				return err
			}
		}
		from = next
	}
	return nil
}

func (s *Service) serveExport(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	body, w := io.Pipe()
	go func() { w.CloseWithError(s.Export(r.PathValue("function"), r.PathValue("id"), w)) }() // ends when the body is closed
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: body}, nil
}
