package bundle

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

const (
	maxBlobStores    = 32
	minBlobStoreSize = perigee.MiB
)

var blobBindingPattern = regexp.MustCompile(`^[A-Za-z_$][\w$]{0,127}$`)

func (c *manifestChecker) checkBlobStores(m *perigee.Manifest) {
	if len(m.Blobs) > maxBlobStores {
		c.addProblem("blob", "there are %d blob stores: use at most %d, and group files within a store with keys like \"avatars/17\"", len(m.Blobs), maxBlobStores)
		return
	}
	bindings := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(m.Blobs)) {
		key, b := "blob."+name, m.Blobs[name]
		if err := perigee.CheckLabel(name); err != nil {
			c.addProblem(key, "%v", err)
		}
		c.checkOneOf(key+".reads", b.Reads, "primary", "local")
		if b.Reads == "local" && (b.Store != "" || b.Function != "") {
			c.addProblem(key+".reads", "only a function's own store on the nodes can be read locally: remove this key")
		}
		if b.Function != "" {
			c.checkBorrowedBlobStore(key, m.Name, b)
		} else if b.AllowedFunctions != nil {
			c.checkFunctionPatterns(key+".allowed_functions", *b.AllowedFunctions)
		}
		switch service, inS3 := strings.CutPrefix(b.Store, "s3:"); {
		case b.Store == "":
		case !inS3 || perigee.CheckLabel(service) != nil:
			c.addProblem(key+".store", `%s is not a valid value: write "s3:NAME" with the name of a service in the nodes' s3_services, or leave it out to keep the files on the nodes`, quote(b.Store))
		case m.Environment.Name == perigee.PreviewEnvironment:
			c.addProblem(key+".store", "a preview cannot use an external store, because its data must be deleted when it expires: remove this key")
		case b.Size != 0:
			c.addProblem(key+".size", "the size of a store in S3 cannot be limited here: remove this key, and set a quota in the service")
		}
		if b.Size != 0 && b.Size < minBlobStoreSize {
			c.addProblem(key+".size", "%s is too small: use %s or more", b.Size, minBlobStoreSize)
		}
		switch other := bindings[b.Binding]; {
		case b.Binding == "":
		case !blobBindingPattern.MatchString(b.Binding):
			c.addProblem(key+".binding", "%s is not a valid name: use letters, digits and underscores, such as FILES", quote(b.Binding))
		case other != "":
			c.addProblem(key+".binding", "blob store %s has the binding %s too: choose another name", other, b.Binding)
		}
		bindings[b.Binding] = name
	}
}

func (c *manifestChecker) checkBorrowedBlobStore(key, self string, b perigee.BlobStore) {
	if err := perigee.CheckLabel(b.Function); err != nil {
		c.addProblem(key+".function", "%v", err)
	} else if b.Function == self {
		c.addProblem(key+".function", "this key names another function that owns the store: remove it")
	}
	if b.Store != "" || b.Size != 0 || b.StoredAs != "" || b.AllowedFunctions != nil && len(*b.AllowedFunctions) > 0 {
		c.addProblem(key, "only the owner sets store, size, stored_as and allowed_functions: move them to the manifest of %s", quote(b.Function))
	}
}

// isolateBlobStores keeps an environment's stores on the nodes, and shares them only with the same environment of other functions.
func isolateBlobStores(all map[string]perigee.BlobStore, e perigee.Environment) {
	for name, b := range all {
		b.Store = ""
		if b.Function != "" {
			b.Function = Counterpart(b.Function, e) // if that name is too long, the environment gets a store of its own
		}
		if b.AllowedFunctions != nil {
			allowed := []string{}
			for _, pattern := range *b.AllowedFunctions {
				if other := Counterpart(pattern, e); other != "" {
					allowed = append(allowed, other)
				}
			}
			b.AllowedFunctions = &allowed
		}
		all[name] = b
	}
}
