package sandbox

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The control groups are plain directories here. TestGroupLimitKillsOnlyItsLargestMember uses real ones.
func TestGroupGuardKillsNoMoreMembersThanNecessary(t *testing.T) {
	for name, tt := range map[string]struct{ sizes, wantKilled []int }{
		"at the limit":       {sizes: []int{40, 60}},
		"above the limit":    {sizes: []int{30, 50, 40}, wantKilled: []int{50}},
		"one is not enough":  {sizes: []int{70, 10, 80, 60}, wantKilled: []int{70, 80}},
		"the only one grows": {sizes: []int{101}, wantKilled: []int{101}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				total := 0
				for _, size := range tt.sizes {
					total += size
				}
				guard := &groupGuard{group: fakeCgroup(t, total), limit: 100}
				for _, size := range tt.sizes {
					guard.add(fakeCgroup(t, size))
				}
				time.Sleep(time.Second) // killed members keep their memory meanwhile

				var killed []int
				for i, member := range slices.Clone(guard.members) {
					guard.remove(member)
					if string(member.read("cgroup.kill")) == "1" && member.ranOutOfMemory() {
						killed = append(killed, tt.sizes[i])
					}
				}
				if !slices.Equal(killed, tt.wantKilled) {
					t.Errorf("killed the members of sizes %v, want %v", killed, tt.wantKilled)
				}
				time.Sleep(time.Second) // synctest fails if the guard has not stopped by then
			})
		})
	}
}

func TestLoweredGroupLimitLeavesRoomForTheKernelsData(t *testing.T) {
	const size = 1 << 30
	group := &sharedCgroup{limit: 2 * size}
	group.parent, group.name = fakeCgroup(t, size).parent, "."

	if err := new(sharedCgroups).setLimit(group, 1); err != nil || group.limit != size+groupSlack {
		t.Errorf("the limit is %d (%v), want %d", group.limit, err, size+groupSlack)
	}
}

// fakeCgroup returns a control group that uses size bytes besides its page cache.
func fakeCgroup(t *testing.T, size int) *cgroup {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { root.Close() })

	stat := fmt.Sprintf("anon 1\nfile 1000\nshmem %d\npagetables 1\n", size-2)
	for file, text := range map[string]string{"memory.stat": stat, "memory.events": "oom_kill 0\n", "memory.max": "", "cgroup.kill": ""} {
		if err := root.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return &cgroup{parent: root, name: "."}
}
