package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee/node/admin"
)

// TakeEngine stores the engine that a deploy names and no node has. in has the records of the deploy, which comes next,
// and then the engine.
func (d *Deployer) TakeEngine(ctx context.Context, size int64, in io.Reader) error {
	revision, err := admin.ReadFrame(in)
	if err != nil {
		return fmt.Errorf("read the revision: %w", err)
	}
	pointer, err := admin.ReadFrame(in)
	if err != nil {
		return fmt.Errorf("read the pointer: %w", err)
	}
	fn, err := d.candidate(ctx, revision, pointer)
	if err != nil {
		return err
	}
	if fn.Live.Manifest.Engine.IsZero() {
		return errors.New("the revision does not specify an engine")
	}
	return d.rep.TakeEngine(ctx, fn.Live.Manifest.Engine, size, in)
}
