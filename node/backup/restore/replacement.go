package restore

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/backupfile"
)

// Replacement is the state of one function, ready to replace that in a running cluster.
type Replacement struct {
	Cells   []string // the further cells to send after the function's own group
	LeftOut []string // the cells whose jurisdiction excludes the backup or this machine

	source  *Source
	temp    string
	rebuilt map[string]Data // the groups of a continuous backup; a file is verified already, and is read again
}

// Prepare reads all groups of a function, so that damage in the last one is found before the first one is replaced. The caller
// closes the result.
func (s *Source) Prepare(ctx context.Context, function string) (*Replacement, error) {
	temp, err := os.MkdirTemp(osfile.ScratchDir(), "perigee-restore-")
	if err != nil {
		return nil, err
	}
	r := &Replacement{source: s, temp: temp, rebuilt: map[string]Data{}}
	if err := r.prepare(ctx, function); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func (r *Replacement) prepare(ctx context.Context, function string) error {
	s, objects := r.source, census{}
	if err := r.add(ctx, function, objects); err != nil {
		return err
	}
	for _, name := range s.Backup.Cells(function) {
		elsewhere := s.Machine.Claims.Region != "" && s.CheckMachine(name) != nil
		if elsewhere || !s.Backup.MayHoldGroup(name) {
			r.LeftOut = append(r.LeftOut, name)
			continue
		}
		if err := r.add(ctx, name, objects); err != nil {
			return err
		}
		r.Cells = append(r.Cells, name)
	}
	return objects.check(function, func(uint16) bool { return true }) // a jurisdiction is left out as a whole
}

func (r *Replacement) add(ctx context.Context, name string, objects census) error {
	if err := r.source.checkReadable(name); err != nil || r.source.Offsite == nil {
		return err
	}
	data, err := r.source.download(ctx, name, filepath.Join(r.temp, name))
	if err != nil {
		return err
	}
	r.rebuilt[name] = data
	defer data.DB().Release()
	return data.DB().View(objects.add)
}

// Send replaces one group on a node, and reserves it for a revision.
// The node changes nothing unless all of its state arrives and is verified.
func (r *Replacement) Send(ctx context.Context, c *admin.Client, name string, revision perigee.RevisionID) (replaced admin.ReplacedState, err error) {
	var upload *stateUpload
	err = r.dump(ctx, name, func(part []byte) error {
		if upload == nil { // not earlier, because a node ends an upload that stalls
			upload = r.source.startStateUpload(name, func(body io.Reader) (err error) {
				replaced, err = c.ReplaceStateFor(ctx, name, revision, body)
				return err
			})
		}
		upload.write(part)
		return ctx.Err()
	})
	if upload == nil {
		return replaced, cmp.Or(err, r.source.errLacks("state", name))
	}
	err = cmp.Or(err, upload.finish(err))
	return replaced, err
}

func (r *Replacement) dump(ctx context.Context, name string, part func([]byte) error) error {
	if data, ok := r.rebuilt[name]; ok {
		return data.Dump(part)
	}
	return r.source.scanFile(ctx, nil, []string{name}, backupfile.Handler{State: func(_ string, data []byte) error { return part(data) }})
}

// Close deletes the temporary files.
func (r *Replacement) Close() {
	for _, data := range r.rebuilt {
		data.DB().Close()
	}
	_ = os.RemoveAll(r.temp) // the outcome of the restore matters more
}
