package deploy

import (
	"errors"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
)

// checkStartupFitsIsolation refuses a loaded server whose startup needs lasting memory, until its manifest chooses an
// isolation. A development cluster only warns, and a revision that returns is not checked.
func (d *Deployer) checkStartupFitsIsolation(rev *perigee.Revision) (warning string, err error) {
	fault := d.replicator.ResetFault(rev.ID)
	expectsMemory := rev.Manifest.ExpectsMemory != nil && *rev.Manifest.ExpectsMemory
	if fault == "" || !expectsMemory || d.returns(rev) {
		return "", nil
	}

	text := fault + "; " + bundle.IsolationChoice(&rev.Manifest)
	if d.disposable {
		return text, nil
	}
	return "", errors.New(text)
}
