package configs

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Containers configures the functions that run from container images.
type Containers struct {
	Socket   string        `toml:"socket"`    // path of the socket of `perigee sandbox`; "" = the node runs no containers
	Memory   perigee.Bytes `toml:"memory"`    // total for all instances; 0 = half of the machine
	MaxImage perigee.Bytes `toml:"max_image"` // maximum unpacked size of an image
}

// minContainerBytes is too small for any real setting, and so catches a wrong unit.
const minContainerBytes = 16 * perigee.MiB

func (c Containers) check(ps *strict.Problems) {
	if c.Memory != 0 && c.Memory < minContainerBytes {
		ps.Add("containers.memory", `%s is too small: use at least %s, or "0B" for half of the machine's memory`, c.Memory, minContainerBytes)
	}
	if c.MaxImage < minContainerBytes {
		ps.Add("containers.max_image", "%s is too small: use at least %s", c.MaxImage, minContainerBytes)
	}
}
