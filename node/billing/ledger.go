package billing

import (
	"maps"

	"github.com/perigee-edge/perigee"
)

// A Ledger, with each node's Allowance, enforces a monthly spending limit across nodes without a network round trip for each request.
//
// One node, the budget's coordinator, grants allowances to the others. A node requests more
// before it runs out, doubles its requests while it spends quickly, and returns any surplus. The whole budget can
// therefore be spent wherever traffic arrives. Spending exceeds the limit only through requests that are in flight
// when it runs out.
//
// The package does no I/O, and only Allowance.Take blocks. Package node/billing carries the messages between nodes.

// Entry is one node's spending and allowance for a budget in one month.
type Entry struct {
	Seq     int64   `json:"seq"` // increases with each update from the node; the highest wins
	Spent   float64 `json:"spent"`
	Allowed float64 `json:"allowed"` // total for the month, including Spent
}

// spentOrGranted returns the amount that is unavailable to other nodes.
func (e Entry) spentOrGranted() float64 { return max(e.Spent, e.Allowed) }

// Ledger is the ledger of a budget for one month, by node.
type Ledger map[perigee.NodeID]Entry

// Merge copies each node's entry from o if it has a higher sequence number than the entry in this ledger.
func (b Ledger) Merge(o Ledger) {
	for id, e := range o {
		if has, ok := b[id]; !ok || e.Seq > has.Seq {
			b[id] = e
		}
	}
}

// Taken returns the total that has been spent or granted.
func (b Ledger) Taken() (sum float64) {
	for _, e := range b {
		sum += e.spentOrGranted()
	}
	return sum
}

// spent returns the spending of all nodes, without their unused allowances.
func (b Ledger) spent() (sum float64) {
	for _, e := range b {
		sum += e.Spent
	}
	return sum
}

// Clone returns a copy of the ledger.
func (b Ledger) Clone() Ledger { return maps.Clone(b) }

// SpendingReport is a message that reports a node's spending to the budget coordinator and may request a larger allowance.
type SpendingReport struct {
	Entry
	Want  float64 `json:"want"`  // requested increase of Allowed
	Least float64 `json:"least"` // smallest increase of the allowance that would let the node admit a request
}

// Grant raises a node's allowance within limit and returns its entry. To leave some for other nodes, it grants at
// most half of the remainder, unless that is less than q.Least.
func (b Ledger) Grant(node perigee.NodeID, q *SpendingReport, limit float64) Entry {
	if has := b[node]; q.Seq < has.Seq {
		return has // the message was delayed and is out of date
	}
	b[node] = q.Entry
	if q.Want == 0 {
		return q.Entry
	}
	left := limit - b.Taken()
	give := min(q.Want, left/2)
	if give < q.Least {
		give = min(q.Least, left)
	}
	if give >= q.Least && give > 0 {
		e := q.Entry
		e.Allowed = e.spentOrGranted() + give
		b[node] = e
	}
	return b[node]
}
