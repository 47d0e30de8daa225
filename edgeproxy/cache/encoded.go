package cache

import (
	"slices"
	"time"

	"github.com/maypok86/otter/v2"
)

// encodedBody is a stored body in a content coding. It belongs to the body and not to its entry, so it survives a
// revalidation. It counts toward the size of its key, and leaves the cache with the last entry that has the body.
type encodedBody struct {
	plain  []byte
	coding string
	data   []byte
}

// Encoded returns what StoreEncoded has stored for the Body of an entry, or nil. The result must not be modified.
func (c *Cache) Encoded(k Key, body []byte, coding string) []byte {
	found, ok := c.store.GetEntryQuietly(k)
	if !ok {
		return nil
	}
	return found.Value.findEncoded(body, coding)
}

// StoreEncoded adds the compressed form of an entry's Body. It does nothing if the entry has left the cache.
func (c *Cache) StoreEncoded(k Key, body []byte, coding string, data []byte) {
	c.store.Compute(k, func(old *variantSet, ok bool) (*variantSet, otter.ComputeOp) {
		if !ok || !old.hasBody(body) || old.findEncoded(body, coding) != nil {
			return old, otter.CancelOp
		}
		r := *old
		r.encoded = append(slices.Clip(r.encoded), encodedBody{body, coding, data})
		return &r, otter.WriteOp
	})
}

// BodyOnly returns an entry that exists only for StoreEncoded. It is never fresh, and its key must be one that no request
// has. Its tags are unknown, so it matches a purge of any tag.
func BodyOnly(body []byte, requestedAt time.Time) *Entry {
	return (&Entry{requestedAt: requestedAt, hasAnyTag: true}).WithBody(body)
}

// Lookup returns the entry of a key that has no variants, whether it is fresh or not. The result may be nil.
func (c *Cache) Lookup(k Key) *Entry {
	e, _ := c.findVariant(k, nil)
	return e
}

func (r *variantSet) findEncoded(body []byte, coding string) []byte {
	for _, b := range r.encoded {
		if b.coding == coding && isSameSlice(b.plain, body) {
			return b.data
		}
	}
	return nil
}

// inheritEncoded takes over the compressed forms of the bodies that remain from the set that r replaces.
func (r *variantSet) inheritEncoded(old *variantSet) {
	for _, b := range old.encoded {
		if r.hasBody(b.plain) {
			r.encoded = append(r.encoded, b)
		}
	}
}

func (r *variantSet) hasBody(body []byte) bool {
	return slices.ContainsFunc(r.variants, func(e *Entry) bool { return isSameSlice(e.Body, body) })
}

func isSameSlice(a, b []byte) bool { return len(a) == len(b) && len(a) > 0 && &a[0] == &b[0] }
