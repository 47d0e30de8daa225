package process

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestGarbageIsCollectedBeforeAProcessIsReplaced(t *testing.T) {
	onSmallNode(t, func(_ *testing.T, n *smallNode) {
		site := n.busyProcess("site", 100)
		site.box.(*sizedBox).garbage = 80 * perigee.MiB
		n.busyContainer("container", 850)

		n.resize(site, 100)
		n.expectEnded()
	})
}

func TestOnlyGrowthDespiteCollectionsIsReportedAsALeak(t *testing.T) {
	for growth, wantsWarning := range map[perigee.Bytes]bool{0: false, 30: true} {
		onSmallNode(t, func(t *testing.T, n *smallNode) {
			site := n.busyProcess("site", 100)
			n.busyContainer("first", 700)
			n.resize(site, 100)
			n.resize(site, 100+growth)
			n.expectEnded()

			n.busyContainer("second", 150-growth)
			n.resize(site, 100+growth)
			n.expectEnded("retired site")
			if got := site.pool.failures > 0; got != wantsWarning {
				t.Errorf("after growing by %d MiB, the replacement counts as a failure: %v", growth, got)
			}
		})
	}
}

// As in workerd, a collection makes the memory of buffers reusable, but does not return it.
func TestManyBusyProcessesStaySmall(t *testing.T) {
	onSmallNode(t, func(_ *testing.T, n *smallNode) {
		const startSize, garbagePerStep = 10, 1
		for i := range 19 {
			n.busyProcess(fmt.Sprint("site", i), startSize)
		}

		garbage := map[*instance]perigee.Bytes{}
		for range time.Minute / busyMeasureInterval {
			time.Sleep(busyMeasureInterval)
			for _, in := range n.all {
				garbage[in] += garbagePerStep
				n.resize(in, max(in.memory.size/perigee.MiB, startSize+garbage[in]))
				if in.memory.collections.latest.Equal(time.Now()) {
					garbage[in] = 0
				}
			}
		}
		n.expectEnded()
	})
}

func TestNoCollectionsWithoutAShortage(t *testing.T) {
	onSmallNode(t, func(t *testing.T, n *smallNode) {
		if site := n.busyProcess("site", 200); !site.memory.collections.latest.IsZero() {
			t.Error("the process was asked to collect its garbage")
		}
	})
}
