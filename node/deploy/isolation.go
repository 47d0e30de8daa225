package deploy

import (
	"errors"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// checkStartupFitsIsolation refuses a loaded server whose startup needs lasting memory, until its manifest chooses an
// isolation. A development cluster only warns, and a revision that returns is not checked.
func (d *Deployer) checkStartupFitsIsolation(rev *perigee.Revision) (warning string, err error) {
	fault := d.cfg.Worker.ResetFault(rev.ID)
	expectsMemory := rev.Manifest.ExpectsMemory != nil && *rev.Manifest.ExpectsMemory
	if fault == "" || !expectsMemory || d.returns(rev) {
		return "", nil
	}

	text := fault + "; " + bundle.IsolationChoice(&rev.Manifest)
	if d.cfg.Disposable {
		return text, nil
	}
	return "", errors.New(text)
}

// checkKeepsServer refuses to reset the memory of a live server for a command of 0.10, which writes "request" into every
// manifest without the key. Only later commands set ExpectsMemory.
func checkKeepsServer(live *perigee.Function, next *perigee.Manifest) error {
	wasBuiltAsServer := live != nil && live.Live != nil && manifest.IsServer(&live.Live.Manifest) && live.Live.Manifest.ExpectsMemory != nil
	isProgram := next.Container == nil && next.Wasm != bundle.SiteWasm && !next.RunsOnV8()
	if wasBuiltAsServer && isProgram && next.Isolation == "request" && next.ExpectsMemory == nil {
		return errors.New(`the live revision has isolation = "server", which this perigee command would change to "request": upgrade the command`)
	}
	return nil
}
