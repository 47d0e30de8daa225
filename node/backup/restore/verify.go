package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Verdict is the result of verifying one function, or one of its further cells.
type Verdict struct {
	Function string    `json:"function"`
	Time     time.Time `json:"time,omitzero"` // the Data.Time of its state
	Stores   int       `json:"stores"`
	Bytes    int64     `json:"bytes"` // the size of the stores
	// Excluded is set if the function's hard rules or the cell's jurisdiction keep it out of this backup.
	Excluded bool     `json:"excluded,omitempty"`
	Outdated bool     `json:"outdated,omitempty"` // its uploads were failing, or the whole backup has ended
	Problems []string `json:"problems,omitempty"`
}

// Verifier restores functions into the temporary directory and reads all of their data. It starts no node.
type Verifier struct {
	Source *Source
	// CheckDatabase checks the integrity of a SQLite file.
	CheckDatabase func(ctx context.Context, path string) error
	Progress      func(function string)
}

// Verify returns a verdict for each function, followed by one for each of its further cells.
func (v Verifier) Verify(ctx context.Context, functions []*perigee.Function) ([]*Verdict, error) {
	s, files := v.Source, map[perigee.Digest]error{}
	run := &verification{Verifier: v, list: []*Verdict{}, byName: map[string]*Verdict{}, objects: map[string]census{}}
	for _, fn := range functions {
		verdict, allowed := run.begin(fn.Name)
		if !allowed {
			continue
		}
		v.Progress(fn.Name)
		verdict.note(v.verifyCode(ctx, fn, files))
		verdict.note(s.verifySecrets(ctx, fn))
		run.verifyGroup(ctx, verdict)
		for _, name := range s.Backup.Cells(fn.Name) {
			if verdict, allowed := run.begin(name); allowed {
				run.verifyGroup(ctx, verdict)
			}
		}
	}
	if len(run.inFile) > 0 {
		if err := run.rebuild(ctx, run.inFile...); err != nil {
			return nil, err
		}
	}
	for function, objects := range run.objects {
		run.byName[function].note(objects.check(function, func(cell uint16) bool {
			verdict := run.byName[group.Key{Function: function, Cell: cell}.String()]
			return verdict == nil || !verdict.Time.IsZero()
		}))
	}
	return run.list, ctx.Err()
}

// verification is one call of Verify.
type verification struct {
	Verifier
	list    []*Verdict
	byName  map[string]*Verdict
	objects map[string]census // by function
	inFile  []string          // the groups that are left for a single pass over the file
}

// begin adds the verdict for a group, and reports whether the group may be read here.
func (v *verification) begin(name string) (verdict *Verdict, allowed bool) {
	b := v.Source.Backup
	verdict = &Verdict{Function: name, Excluded: !b.MayHoldGroup(name) && !b.HasState(name)}
	v.list, v.byName[name] = append(v.list, verdict), verdict
	if !verdict.Excluded {
		verdict.note(v.Source.CheckMachine(name))
	}
	return verdict, !verdict.Excluded && len(verdict.Problems) == 0
}

func (v *verification) verifyGroup(ctx context.Context, verdict *Verdict) {
	switch s, name := v.Source, verdict.Function; {
	case !s.Backup.HasState(name):
		if slices.Contains(s.Backup.Unreached, name) || group.KeyNamed(name).Cell != 0 {
			verdict.note(s.errLacks("state", name))
		}
	case s.Offsite == nil:
		v.inFile = append(v.inFile, name)
	default:
		verdict.note(v.rebuild(ctx, name))
		lag := s.CheckLag(ctx, name)
		verdict.Outdated = lag != nil
		verdict.note(lag)
	}
}

func (v *verification) rebuild(ctx context.Context, groups ...string) error {
	return v.Source.Rebuild(ctx, groups, func(name string, data Data) error {
		v.Progress(name)
		verdict, function := v.byName[name], group.KeyNamed(name).Function
		verdict.note(v.verifyState(ctx, data, verdict))
		if v.objects[function] == nil {
			v.objects[function] = census{}
		}
		verdict.note(data.DB().View(v.objects[function].add))
		return ctx.Err()
	})
}

func (v *Verdict) note(err error) {
	if err != nil {
		v.Problems = append(v.Problems, err.Error())
	}
}

// verifyCode downloads the files that have no result yet. Open has already checked those of a backup file.
func (v Verifier) verifyCode(ctx context.Context, fn *perigee.Function, results map[perigee.Digest]error) error {
	s := v.Source
	if !s.hasCode(s.Serving(fn)) {
		return s.errLacks("code", fn.Name)
	}
	for _, d := range join.FilesOf(append([]*perigee.Revision{fn.Live}, fn.Kept...)...) {
		if _, done := results[d]; !done && s.Offsite != nil && s.Backup.HasBundle(d) {
			results[d] = s.downloadFile(ctx, d, backupfile.Handler{Bundle: func(perigee.Digest, int64, io.Reader) error { return nil }})
		}
		if results[d] != nil {
			return fmt.Errorf("code of %s: %w", fn.Name, results[d])
		}
	}
	return nil
}

func (v Verifier) verifyState(ctx context.Context, data Data, verdict *Verdict) error {
	verdict.Time = data.Time
	stores, err := data.Stores()
	if err != nil {
		return err
	}
	for _, k := range stores {
		switch {
		case k.Location != "":
			continue
		case k.Kind == perigee.KindSQL:
			err = v.verifyDatabase(ctx, data, k)
		default:
			err = data.Export(k, io.Discard)
		}
		if err != nil {
			verdict.note(fmt.Errorf("%s: %w", kv.Describe(k), err))
		}
		verdict.Stores++
		verdict.Bytes += k.Bytes
	}
	return data.DB().Verify()
}

func (v Verifier) verifyDatabase(ctx context.Context, data Data, k perigee.KeptStore) error {
	f, err := os.Create(filepath.Join(data.DB().Dir(), "export"))
	if err != nil {
		return err
	}
	if err := errors.Join(data.Export(k, f), f.Close()); err != nil {
		return err
	}
	return v.CheckDatabase(ctx, f.Name())
}
