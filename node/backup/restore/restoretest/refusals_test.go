package restoretest

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestRefusedRestoreChangesNothing(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("")
	w.bucket("PUT", "k", "old")
	s := w.backup()
	live := w.deploy("[placement]\nresidency = ['eu']\n")
	w.bucket("PUT", "k", "new")

	s.Later = append(s.Later, w.backup().Backup)
	for region, want := range map[perigee.Region]string{"wdc": "may not be unpacked", "": "say where it is", "fra": "<nil>"} {
		s.Machine.Claims.Region = region
		_, err := w.Select(w.ctx, []*restore.Source{s}, "shop", true)
		w.contains(fmt.Sprint(err), want)
	}

	s.Machine.Claims.Region, s.Backup.Unreached = "fra", []string{"shop"}
	w.contains(fmt.Sprint(w.restoring(s)()), "lacks the state of shop")

	s.Backup.Unreached, w.Confirm = nil, func(string) error { return errors.New("declined") }
	w.contains(fmt.Sprint(w.restoring(s)()), "declined")
	w.expect(live, "new")
}

// hugeDump claims to be larger than any disk.
type hugeDump struct{ io.Reader }

func (hugeDump) Size() int64 { return 1 << 55 }

func TestRestoreAsksForRoomBeforeItStarts(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	live := w.deploy("")
	w.bucket("PUT", "k", "old")
	s := w.backup()
	w.bucket("PUT", "k", "new")

	// The fault strikes only a request that states the size.
	s.Machine.Claims.Region = "fra"
	w.failing(fault{request: `state-replace/shop.*size=[1-9]`}, w.restoring(s))

	// The node responds while the client is still writing.
	dump := hugeDump{strings.NewReader(strings.Repeat("x", 8<<20))}
	_, err := w.operator.ReplaceStateFor(w.ctx, "shop", "", dump)
	w.contains(fmt.Sprint(err), fmt.Sprintf("MiB, but the disk of %s has room for", w.nodes.Members()[0].ID()))
	w.expect(live, "new")
}
