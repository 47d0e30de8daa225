package backup

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net/netip"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

const (
	addressesMagic    = "perigee addresses v1\n"
	maxAddressesBytes = 16 << 20
)

// Addresses has the mesh address of each member. A restore asks there whether the cluster is still running.
type Addresses map[perigee.NodeID]netip.AddrPort

// Addresses adds the addresses. Like Fallbacks, they are stored as a bundle entry that older releases skip.
func (b *Writer) Addresses(list Addresses) error {
	content := bytes.NewBufferString(addressesMagic)
	if err := json.NewEncoder(content).Encode(list); err != nil {
		return err
	}
	return b.Bundle(digest.Sum(content.Bytes()), int64(content.Len()), content)
}

// ReadAddresses decodes a bundle entry written by Writer.Addresses. For any other bundle, it consumes nothing and returns nil.
func ReadAddresses(r *bufio.Reader) (list Addresses, err error) {
	if start, _ := r.Peek(len(addressesMagic)); string(start) != addressesMagic { // the next read reports any error
		return nil, nil
	}
	_, _ = r.Discard(len(addressesMagic)) // it is buffered
	if err := json.NewDecoder(io.LimitReader(r, maxAddressesBytes)).Decode(&list); err != nil {
		return nil, invalidBackupError("invalid list of addresses: %v", err)
	}
	return list, nil
}
