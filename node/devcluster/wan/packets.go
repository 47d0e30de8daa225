package wan

// packetHeap is a min-heap ordered by due time, then by send order.
type packetHeap []delayedPacket

func (q packetHeap) Len() int { return len(q) }

func (q packetHeap) Less(i, j int) bool {
	if !q[i].due.Equal(q[j].due) {
		return q[i].due.Before(q[j].due)
	}
	return q[i].seq < q[j].seq
}

func (q packetHeap) Swap(i, j int) { q[i], q[j] = q[j], q[i] }

func (q *packetHeap) Push(x any) { *q = append(*q, x.(delayedPacket)) }

func (q *packetHeap) Pop() any {
	old := *q
	last := old[len(old)-1]
	old[len(old)-1] = delayedPacket{}
	*q = old[:len(old)-1]
	return last
}
