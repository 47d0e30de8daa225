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
	"github.com/perigee-edge/perigee/internal/cluster/backup"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/state"
)

// Verdict is the result of verifying one function.
type Verdict struct {
	Function string    `json:"function"`
	Time     time.Time `json:"time,omitzero"` // the Data.Time of its state
	Stores   int       `json:"stores"`
	Bytes    int64     `json:"bytes"` // the size of the stores
	// Excluded is set if the function's hard rules keep it out of this backup.
	Excluded bool     `json:"excluded,omitempty"`
	Problems []string `json:"problems,omitempty"`
}

// Verifier restores functions into the temporary directory and reads all of their data. It starts no node.
type Verifier struct {
	Source *Source
	// CheckDatabase checks the integrity of a SQLite file.
	CheckDatabase func(ctx context.Context, path string) error
	Progress      func(function string)
}

// Verify returns a verdict for each function.
func (v Verifier) Verify(ctx context.Context, functions []*perigee.Function) ([]*Verdict, error) {
	s, files := v.Source, map[perigee.Digest]error{}
	list, byName := []*Verdict{}, map[string]*Verdict{}
	verifyState := func(function string, data Data) error {
		v.Progress(function)
		byName[function].note(v.verifyState(ctx, data, byName[function]))
		return ctx.Err()
	}
	var inFile []string
	for _, fn := range functions {
		verdict := &Verdict{Function: fn.Name, Excluded: !s.Backup.MayHold(fn) && !s.Backup.HasState(fn.Name)}
		list, byName[fn.Name] = append(list, verdict), verdict
		if verdict.Excluded {
			continue
		}
		if err := s.CheckMachine(fn.Name); err != nil {
			verdict.note(err)
			continue
		}
		v.Progress(fn.Name)
		verdict.note(v.verifyCode(ctx, fn, files))
		switch {
		case slices.Contains(s.Backup.Unreached, fn.Name):
			verdict.note(s.errLacks("state", fn.Name))
		case !s.Backup.HasState(fn.Name):
		case s.Offsite != nil:
			verdict.note(s.Rebuild(ctx, []string{fn.Name}, verifyState))
		default:
			inFile = append(inFile, fn.Name)
		}
	}
	if len(inFile) == 0 {
		return list, ctx.Err()
	}
	return list, s.Rebuild(ctx, inFile, verifyState)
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
			results[d] = s.downloadFile(ctx, d, backup.Handler{Bundle: func(perigee.Digest, int64, io.Reader) error { return nil }})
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
		case k.Kind == state.KindSQL:
			err = v.verifyDatabase(ctx, data, k)
		default:
			err = data.Export(k, io.Discard)
		}
		if err != nil {
			verdict.note(fmt.Errorf("%s: %w", k.Describe(), err))
		}
		verdict.Stores++
		verdict.Bytes += k.Bytes
	}
	return data.DB().Verify()
}

func (v Verifier) verifyDatabase(ctx context.Context, data Data, k state.Kept) error {
	f, err := os.Create(filepath.Join(data.DB().Dir(), "export"))
	if err != nil {
		return err
	}
	if err := errors.Join(data.Export(k, f), f.Close()); err != nil {
		return err
	}
	return v.CheckDatabase(ctx, f.Name())
}
