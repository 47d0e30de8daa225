package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee/node/admin"
)

// TakeEngine stores the language engine for an upcoming deploy. in contains the deploy's records followed by the
// engine.
func (d *Deployer) TakeEngine(ctx context.Context, size int64, in io.Reader) error {
	revision, err := admin.ReadFrame(in)
	if err != nil {
		return fmt.Errorf("read the revision record: %w", err)
	}
	pointer, err := admin.ReadFrame(in)
	if err != nil {
		return fmt.Errorf("read the record that makes the revision live: %w", err)
	}
	fn, err := d.proposedFunction(ctx, revision, pointer)
	if err != nil {
		return err
	}
	if fn.Live.Manifest.Engine.IsZero() {
		return errors.New("the revision does not specify a language engine")
	}
	return d.cfg.Worker.TakeEngine(ctx, fn.Live.Manifest.Engine, size, in)
}
