package wasihttp

import (
	"encoding/binary"
	"errors"

	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

var littleEndian = binary.LittleEndian

// Values in guest memory use the canonical ABI layout. A variant, including option and result, starts with a
// discriminant byte. The payload follows at the next multiple of its alignment.

func (c *Call) putUint8(p uint64, v byte) { c.Room(c.mod, uint32(p), 1)[0] = v }
func (c *Call) putUint32(p uint64, v uint64) {
	littleEndian.PutUint32(c.Room(c.mod, uint32(p), 4), uint32(v))
}
func (c *Call) putUint64(p uint64, v uint64) { littleEndian.PutUint64(c.Room(c.mod, uint32(p), 8), v) }
func (c *Call) getUint8(p uint64) byte       { return c.Room(c.mod, uint32(p), 1)[0] }
func (c *Call) getUint32(p uint64) uint64 {
	return uint64(littleEndian.Uint32(c.Room(c.mod, uint32(p), 4)))
}

// readString copies a string from guest memory.
func (c *Call) readString(p, n uint64) string { return c.ReadString(c.mod, uint32(p), uint32(n)) }

// allocate calls the guest's allocator. It does so for an empty list too, because the guest may free the address.
func (c *Call) allocate(n, align int) uint64 {
	f := c.config.Function(component.ReallocExport)
	if n == 0 && f == nil {
		return uint64(align)
	}
	if f == nil {
		c.Trap("the component exports no realloc function, which the host needs to return a list")
	}
	ctx, mod := c.ctx, c.mod
	out, err := f.Call(ctx, 0, 0, uint64(align), uint64(n))
	if err == nil && len(out) != 1 {
		err = errors.New("the component's realloc function returned no pointer")
	}
	c.Must(err)
	c.ctx, c.mod = ctx, mod
	return uint64(uint32(out[0]))
}

// putList copies a byte list or string into guest memory and stores its pointer and length at p.
func putList[T []byte | string](c *Call, p uint64, b T) {
	at := c.allocate(len(b), 1)
	copy(c.Read(c.mod, uint32(at), uint32(len(b))), b)
	c.putUint32(p, at)
	c.putUint32(p+4, uint64(len(b)))
}

// putArray allocates n elements in guest memory and stores their pointer and count at p.
func (c *Call) putArray(p uint64, n, size, align int) (at uint64) {
	at = c.allocate(n*size, align)
	c.putUint32(p, at)
	c.putUint32(p+4, uint64(n))
	return at
}

// putPairs writes a list<tuple<string, string>>.
func (c *Call) putPairs(p uint64, pairs [][2]string) {
	at := c.putArray(p, len(pairs), 16, 4)
	for i, pair := range pairs {
		putList(c, at+16*uint64(i), pair[0])
		putList(c, at+16*uint64(i)+8, pair[1])
	}
}

// putHandle registers a resource and writes its handle as a successful result.
func (c *Call) putHandle(p uint64, r any) {
	c.putUint8(p, 0)
	c.putUint32(p+4, c.addResource(r))
}

// returnNoneOrOK is a host function that returns discriminant 0, which means none for an option and ok for a result.
func returnNoneOrOK(c *Call, p []uint64) { c.putUint8(p[len(p)-1], 0) }
