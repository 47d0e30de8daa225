package dashboard

import "testing"

func TestPagesShowObjectsOfEveryCell(t *testing.T) {
	s := serve(t, newFakeCluster(3, 2), Config{})
	s.expect("/", "Stored Durable Objects", "syd 730")
	s.expect("/functions/checkout", "Stored Durable Objects", "syd 730")
	s.expect("/functions/checkout/state", "Cells", "730", "the replica of the state of checkout@1 on wdc-1 is unreachable")
}
