package join

import (
	"errors"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestRestoreRefusesDeletedGroup(t *testing.T) {
	marker := &perigee.Primary{Number: 3 << 44, ClosedAt: 9}
	d := &perigee.Desired{DeletedGroups: map[string][]*perigee.Primary{"shop": {marker}}}
	deleted := group.IDOf(marker)

	for name, c := range map[string]struct {
		function string
		id       uint64
		want     error
	}{
		"deleted group":    {"shop", deleted, backup.ErrNoCopy},
		"earlier group":    {"shop", deleted - 1, backup.ErrNoCopy},
		"later group":      {"shop", deleted + 1, nil},
		"another function": {"blog", deleted, nil},
	} {
		if err := checkNotDeleted(d, c.function, c.id); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
