package upload

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/storage/replica"
)

func TestPromotedReplicaReplacesOnlyBackupThatItIncludes(t *testing.T) {
	const old, next = 1 << 20, 2 << 20
	saved := replica.Position{Group: old}
	saved.Index = 10
	for index, want := range map[uint64]bool{9: false, 10: true, 11: true} {
		if succeeds(replica.Status{Group: next, Origin: replica.Origin{Group: old, Index: index}}, saved) != want {
			t.Errorf("promoted at index %d: want %v", index, want)
		}
	}
}
