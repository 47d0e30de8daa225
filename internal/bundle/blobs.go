package bundle

import (
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

const (
	maxBlobStores    = 32
	minBlobStoreSize = perigee.MiB
)

func (c *manifestChecker) checkBlobStores(m *perigee.Manifest) {
	if len(m.Blobs) > maxBlobStores {
		c.addProblem("blob", "there are %d blob stores: use at most %d, and group files within a store with keys like \"avatars/17\"", len(m.Blobs), maxBlobStores)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(m.Blobs)) {
		key, b := "blob."+name, m.Blobs[name]
		c.addIfError(key, perigee.CheckLabel(name))
		if b.Reads == "local" && b.Store != "" {
			c.addProblem(key+".reads", "only a function's own store on the nodes can be read locally: remove this key")
		}
		switch service, inS3 := strings.CutPrefix(b.Store, "s3:"); {
		case b.Store == "":
		case !inS3 || perigee.CheckLabel(service) != nil:
			c.addProblem(key+".store", `%s is not a valid value: write "s3:NAME" with the name of a service in the nodes' s3_services, or leave it out to keep the files on the nodes`, quote(b.Store))
		case b.Size != 0:
			c.addProblem(key+".size", "the size of a store in S3 cannot be limited here: remove this key, and set a quota in the service")
		}
		if b.Size != 0 && b.Size < minBlobStoreSize {
			c.addProblem(key+".size", "%s is too small: use %s or more", b.Size, minBlobStoreSize)
		}
	}
}
