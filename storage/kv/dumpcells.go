package kv

import (
	"bytes"
	"context"
	"fmt"

	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// Dumped is the result of DumpAll.
type Dumped struct {
	UsesCells bool                    // releases without cells cannot restore the dumps
	Omitted   map[string]error        // the groups that this node may not handle or could not reach, each with the reason
	Stale     []backupfile.StaleState // the groups that were read from this node's replica
}

// DumpAll is Dump for all groups of a function in turn, beginning with cell 0. Together, the dumps have every Durable Object,
// even one that moves meanwhile. With allowStale, this node's replica stands in for a primary that is unreachable. After an
// error, the parts so far are incomplete.
func (s *Service) DumpAll(ctx context.Context, function string, allowStale bool, part func(group string, part []byte) error) (out Dumped, err error) {
	err = s.whileHeld(ctx, function, s.checkDumpable, func(h *cellHold) error {
		out = Dumped{Omitted: map[string]error{}}
		var dumped []group.Key
		for _, key := range h.cells {
			name, begun := key.String(), false
			write := func(data []byte) error {
				if !begun && key.Cell == 0 {
					if err := out.checkFirstPart(h, data); err != nil {
						return err
					}
				}
				begun = true
				return part(name, data)
			}
			err := h.failed[key]
			if err == nil {
				err = s.Dump(ctx, name, write)
			}
			if err == nil {
				dumped = append(dumped, key)
			} else if allowStale && !begun && !h.stale {
				err = out.addStale(s, name, write)
			}
			switch {
			case err == nil:
				continue
			case begun || h.stale:
				return err
			}
			out.Omitted[name] = err
			if key.Cell == 0 { // the other cells are useless without it
				break
			}
		}
		return h.release(ctx, dumped...)
	})
	return out, err
}

func (s *Service) checkDumpable(key group.Key) error {
	if rule, ok := key.MayHandle(s.cfg.View(), s.cfg.Self); !ok {
		return fmt.Errorf("node %s may not store the state of %s: %s", s.cfg.Self.ID, key, rule)
	}
	return nil
}

func (d *Dumped) checkFirstPart(h *cellHold, part []byte) error {
	settings, err := DumpSettings(part)
	if err != nil {
		return err
	}
	d.UsesCells = settings.Uses&(store.Cells|store.Owners) != 0
	return h.check(settings.Cells)
}

func (d *Dumped) addStale(s *Service, name string, part func([]byte) error) error {
	confirmed, lastWrite, err := s.DumpCopy(name, part)
	if err == nil {
		d.Stale = append(d.Stale, backupfile.StaleState{Function: name, Confirmed: confirmed, LastWrite: lastWrite})
	}
	return err
}

// DumpSettings reads the first part of a dump. Its result is internal to Perigee, and zero if the dump has only buckets.
func DumpSettings(first []byte) (store.Settings, error) {
	if start, isSnapshot := bytes.CutPrefix(first, []byte(backupfile.SnapshotPrefix)); isSnapshot {
		return store.SnapshotSettings(start)
	}
	return store.Settings{}, nil
}
