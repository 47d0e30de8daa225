package main

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/join"
)

// checkSurvivors asks the nodes in a backup whether they still run. A restore beside them is a drill or a change of CAs, and only
// gets a warning. A restore at the address of a lost member is refused, because the others would find it there and stop.
func checkSurvivors(cmd *cobra.Command, source *restore.Source, settings configs.Node) error {
	newest := newestBackup(source)
	var running []string
	var replaced perigee.NodeID
	for _, m := range newest.AskMembers(cmd.Context()) {
		if m.Running {
			running = append(running, fmt.Sprintf("%s (%s)", m.ID, m.Addr))
		} else if receivesAt(settings.Advertise, m.Addr) || receivesAt(settings.Listen, m.Addr) {
			replaced = m.ID
		}
	}
	if len(running) == 0 {
		return cmd.Context().Err()
	}
	text := fmt.Sprintf("cluster %s is still running on %s at %s, and may have writes that the backup of %s lacks",
		newest.Cluster, display.List(running), time.Now().UTC().Format(time.RFC3339), source.CreatedAt.Format(time.RFC3339))
	if replaced != "" {
		return fmt.Errorf("%s: a restore at the address of %s would stop it: to replace that machine, join it with a token from `perigee token create`; "+
			"to restore anyway, first stop the remaining nodes and save their data with `perigee node export FILE`, or use another address", text, replaced)
	}
	return confirmOutage(cmd, text+": this creates a second, separate cluster; to practice, add --drill; to replace one machine, join it instead")
}

// checkDrillAddress is checkSurvivors for a drill, which asks nobody.
func checkDrillAddress(source *restore.Source, settings configs.Node) error {
	for _, m := range newestBackup(source).Members() {
		if receivesAt(settings.Advertise, m.Addr) || receivesAt(settings.Listen, m.Addr) {
			return fmt.Errorf("a drill must not use %s, which is the address of %s: choose another port with --listen", m.Addr, m.ID)
		}
	}
	return nil
}

func newestBackup(source *restore.Source) *join.Backup {
	if len(source.Later) > 0 {
		return source.Later[0]
	}
	return source.Backup
}

// receivesAt reports whether a node on this machine with a listen or advertise setting gets the packets for an address.
func receivesAt(setting string, addr netip.AddrPort) bool {
	own, err := net.ResolveUDPAddr("udp", setting)
	if err != nil || own.Port != int(addr.Port()) {
		return false
	}
	if own.IP != nil && !own.IP.IsUnspecified() {
		return own.IP.Equal(addr.Addr().AsSlice())
	}
	local, _ := net.InterfaceAddrs() // without them, the restore still warns
	return addr.Addr().IsLoopback() || slices.ContainsFunc(local, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(addr.Addr().AsSlice())
	})
}
