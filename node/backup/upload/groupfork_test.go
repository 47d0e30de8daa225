package upload

import (
	"testing"

	"github.com/perigee-edge/perigee/storage/replica"
)

func TestPromotedReplicaReplacesOnlyBackupThatItIncludes(t *testing.T) {
	const old, next = 1 << 20, 2 << 20
	saved := replica.Position{Group: old}
	saved.Index = 10
	for index, want := range map[uint64]bool{9: false, 10: true, 11: true} {
		if succeeds(replica.Status{Group: next, Origin: replica.Origin{Group: old, Index: index}}, 0, saved) != want {
			t.Errorf("promoted at index %d: want %v", index, want)
		}
	}
}

func TestCellThatIsCreatedAgainDoesNotFork(t *testing.T) {
	const old = 1 << 20
	for lowest, want := range map[uint64]bool{old: false, old + 1: true} {
		if succeeds(replica.Status{Group: old + 1}, lowest, replica.Position{Group: old}) != want {
			t.Errorf("with the lowest ID %d: want %v", lowest, want)
		}
	}
}
