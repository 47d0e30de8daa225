package backupfile

import (
	"bufio"
	"net/netip"

	"github.com/perigee-edge/perigee"
)

const addressesMagic = "perigee addresses v1\n"

// Addresses has the mesh address of each member. A restore asks there whether the cluster is still running.
type Addresses map[perigee.NodeID]netip.AddrPort

// Addresses adds the addresses.
func (b *Writer) Addresses(list Addresses) error { return b.writeNote(addressesMagic, list) }

// ReadAddresses decodes a bundle entry written by Writer.Addresses. For any other bundle, it consumes nothing and returns nil.
func ReadAddresses(r *bufio.Reader) (Addresses, error) {
	return readNote[Addresses](r, addressesMagic, "list of addresses")
}
