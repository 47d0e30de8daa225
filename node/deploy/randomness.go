package deploy

import (
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
)

// checkSharesNoRandomness refuses a new revision, once it is loaded, if all of its requests would start with the same random
// bytes. A revision that returns keeps running, as it does after a restart or a change of its secrets, and `perigee status`
// names it. A development cluster only warns.
func (d *Deployer) checkSharesNoRandomness(rev *perigee.Revision) (warning string, err error) {
	module, shares := d.cfg.Worker.SharedRandomness()[rev.ID]
	if !shares || d.returns(rev) {
		return "", nil
	}

	code := "top-level code"
	if module != "" {
		code = "the top-level code of " + module
	}
	text := fmt.Sprintf(`%s draws random bytes, itself or through a package, so every request would get the same ones, and any IDs or tokens made from them: `+
		`draw them in the handler, or keep a key in a secret; set isolation = "shared" for instances that each run that code; `+
		`or set isolation = "image" if all requests may share the bytes`, code)
	if d.cfg.Disposable {
		return text, nil
	}
	return "", errors.New(text)
}
