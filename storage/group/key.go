package group

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Key identifies one of a function's Raft groups. Cell 0 has all kinds of storage, and further cells only Durable Objects.
type Key struct {
	Function string
	Cell     uint16
}

// Main returns the key of a function's cell 0.
func Main(function string) Key { return Key{Function: function} }

// KeyOf returns the key of a replica's group.
func KeyOf(g *replica.Group) Key { return KeyNamed(g.Name()) }

// KeyIn returns the key in the wildcard {function} of a route.
func KeyIn(r *http.Request) Key { return KeyNamed(r.PathValue("function")) }

// KeyNamed reverses Key.String. It takes any other text as the name of a function, which then does not exist.
func KeyNamed(name string) Key {
	function, number, _ := strings.Cut(name, perigee.CellSeparator)
	if number == "" || number[0] == '0' {
		return Main(name)
	}
	cell, err := strconv.ParseUint(number, 10, 16)
	if err != nil || cell > uint64(maxCellNumber) {
		return Main(name)
	}
	return Key{function, uint16(cell)}
}

// ParseKey is like KeyNamed, but rejects invalid text.
func ParseKey(text string) (Key, error) {
	key := KeyNamed(text)
	if strings.Contains(key.Function, perigee.CellSeparator) {
		return Key{}, fmt.Errorf("invalid cell %.80q: expected a function and the number of a cell, as in chat@3, or only the function for cell 0", text)
	}
	return key, perigee.CheckLabel(key.Function)
}

// String returns the name of the group, such as chat@3.
func (key Key) String() string { return perigee.CellKey(key).Name() }

// isSelectedBy reports whether a filter is empty, or names the group or its function.
func (key Key) isSelectedBy(filter string) bool {
	return filter == "" || filter == key.Function || key == KeyNamed(filter)
}

// Keys returns the groups of all functions in no particular order.
func Keys(v *perigee.View) []Key {
	keys := make([]Key, 0, len(v.Desired.Primaries))
	for function := range v.Desired.Primaries {
		keys = append(keys, Main(function))
		for _, c := range registryOf(v, function).Ready() {
			keys = append(keys, Key{function, c.Number})
		}
	}
	return keys
}
