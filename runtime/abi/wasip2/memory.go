package wasip2

import (
	"encoding/binary"
	"errors"

	"github.com/perigee-edge/perigee/internal/component"
)

var le = binary.LittleEndian

// What host functions write into the guest's memory lies as the canonical ABI has it. A variant, as option and result
// are, begins with a byte that says which case it is; what it has begins at the next multiple of its alignment.

func (c *Call) put8(p uint64, v byte)    { c.Room(c.mod, uint32(p), 1)[0] = v }
func (c *Call) put32(p uint64, v uint64) { le.PutUint32(c.Room(c.mod, uint32(p), 4), uint32(v)) }
func (c *Call) put64(p uint64, v uint64) { le.PutUint64(c.Room(c.mod, uint32(p), 8), v) }
func (c *Call) get32(p uint64) uint64    { return uint64(le.Uint32(c.Room(c.mod, uint32(p), 4))) }

// text returns a text of the guest.
func (c *Call) text(p, n uint64) string { return c.ReadString(c.mod, uint32(p), uint32(n)) }

// allocate calls the guest's allocator. It does so for an empty list too, because the guest may free the address.
func (c *Call) allocate(n, align int) uint64 {
	f := c.config.Function(component.Realloc)
	if n == 0 && f == nil {
		return uint64(align)
	}
	if f == nil {
		c.Trap("it exports no function by which the host could return a list")
	}
	ctx, mod := c.ctx, c.mod
	out, err := f.Call(ctx, 0, 0, uint64(align), uint64(n))
	if err == nil && len(out) != 1 {
		err = errors.New("its realloc returns nothing")
	}
	c.Must(err)
	c.ctx, c.mod = ctx, mod
	return uint64(uint32(out[0]))
}

// putList writes a list of bytes, or a text, whose place and length go to p.
func putList[T []byte | string](c *Call, p uint64, b T) {
	at := c.allocate(len(b), 1)
	copy(c.Read(c.mod, uint32(at), uint32(len(b))), b)
	c.put32(p, at)
	c.put32(p+4, uint64(len(b)))
}

// putArray allocates n records of some size, whose place and number go to p.
func (c *Call) putArray(p uint64, n, size, align int) (at uint64) {
	at = c.allocate(n*size, align)
	c.put32(p, at)
	c.put32(p+4, uint64(n))
	return at
}

// putPairs writes a list of pairs, each of two texts.
func (c *Call) putPairs(p uint64, pairs [][2]string) {
	at := c.putArray(p, len(pairs), 16, 4)
	for i, pair := range pairs {
		putList(c, at+16*uint64(i), pair[0])
		putList(c, at+16*uint64(i)+8, pair[1])
	}
}

// putHandle writes the result of a function that makes a resource.
func (c *Call) putHandle(p uint64, r any) {
	c.put8(p, 0)
	c.put32(p+4, c.put(r))
}

// none returns an option without a value, and the success of functions that return nothing.
func none(c *Call, p []uint64) { c.put8(p[len(p)-1], 0) }
