package deploy

import (
	"fmt"

	"github.com/perigee-edge/perigee"
)

// checkSharesNoRandomness refuses a new revision, once it is loaded, if all of its requests would start with the same random
// bytes. A revision that returns keeps running, as it does after a restart or a change of its secrets, and `perigee status`
// names it.
func (d *Deployer) checkSharesNoRandomness(rev *perigee.Revision) error {
	module, shares := d.replicator.SharedRandomness()[rev.ID]
	if !shares || d.returns(rev) {
		return nil
	}

	code := "top-level code"
	if module != "" {
		code = "the top-level code of " + module
	}
	return fmt.Errorf(`%s draws random bytes, so every request would get the same ones, as well as any IDs or tokens that a library makes from them: `+
		`draw them in the handler, or keep a key in a secret; set isolation = "shared" for instances that each run that code; `+
		`or set isolation = "image" if all requests may share the bytes`, code)
}
