package join

import (
	"errors"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// The peers setting helps if all other nodes have moved. The address of a seed that has left is not used.
func TestNodeContactsConfiguredPeersAndSkipsObsoleteAddressesSavedAtJoin(t *testing.T) {
	c := &peerAddressList{
		configuredPeers: []string{"127.0.0.2:7443", "no port"},
		joinSeeds:       []seedPeer{{ID: "fra-1", Addr: "127.0.0.3:7443"}, {ID: "moved-1", Addr: "127.0.0.4:7443"}},
		isObsoleteSeed:  func(s seedPeer) bool { return s.ID == "moved-1" },
	}
	want := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.2:7443"), netip.MustParseAddrPort("127.0.0.3:7443")}
	if got := c.addrs(); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestPermissionErrorNamesDirectoryOwner(t *testing.T) {
	err := explainPermissionError(&fs.PathError{Op: "open", Path: filepath.Join(t.TempDir(), "data", "node.key"), Err: syscall.EACCES})
	if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "belongs to") || !strings.Contains(err.Error(), "run it as that user") {
		t.Error(err)
	}
}
