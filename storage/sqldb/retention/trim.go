// Package retention shortens the histories of SQL databases and Durable Objects when their sum is too large, either for the
// limit of a class or for a node's disk. The largest histories lose their oldest versions first.
//
// History is replicated, so only a primary deletes it, with store.OpTrimHistory. A voter with a short disk asks the primary
// with POST /state/trim/KEY?store=NAME&keep=BYTES, whose response is the log index of the result. The package starts no
// goroutines.
package retention

import (
	"context"
	"fmt"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// maxTrimsPerCommand bounds a command that trims many small histories.
const maxTrimsPerCommand = 128

// LimitClass trims the objects of a namespace until their histories are an eighth below a total, so that the next commits
// do not start another search. Undo points do not count. It must run on the primary.
func LimitClass(ctx context.Context, groups *group.Service, g *replica.Group, namespace string, total int64) error {
	keep := total - total/8
	var histories []store.History
	var excess int64
	err := g.View(func(tx *store.Tx) error {
		if n := tx.Namespace(namespace); n != nil { // an object within an equal share loses nothing
			histories, excess = tx.Histories(store.ClassStore(namespace), keep/max(1, n.Objects), store.OverLimit), n.HistoryBytes-keep
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, h := range histories {
		excess -= h.Floor
	}
	return trim(ctx, groups, g, histories, excess, store.OverLimit)
}

// trim deletes excess bytes from the largest of some databases' histories, or as many as it may.
func trim(ctx context.Context, groups *group.Service, g *replica.Group, histories []store.History, excess int64, reason store.TrimReason) error {
	level := levelThatFrees(histories, excess)
	var ops []store.Op
	var batchBytes int64
	for _, h := range histories {
		keep := max(level, h.Floor)
		if h.Bytes <= keep {
			continue
		}
		ops = append(ops, store.Op{Kind: store.OpTrimHistory, Bucket: h.Name, Limits: store.Limits{Size: keep}, Delta: int64(reason)})
		batchBytes += h.Bytes - keep

		if len(ops) == maxTrimsPerCommand || batchBytes >= store.TrimStepBytes {
			if err := repeatUntilDone(ctx, groups, g, ops); err != nil {
				return err
			}
			ops, batchBytes = nil, 0
		}
	}
	return repeatUntilDone(ctx, groups, g, ops)
}

func repeatUntilDone(ctx context.Context, groups *group.Service, g *replica.Group, ops []store.Op) error {
	for len(ops) > 0 {
		result, err := groups.Write(ctx, g, &store.Command{ID: store.NewRequestID(g.Now()), Ops: ops}, false)
		if err != nil {
			return err
		}
		if result.Failure != store.Succeeded {
			return fmt.Errorf("the command ended with failure %d", result.Failure)
		}

		var unfinished []store.Op
		for i, r := range result.Ops {
			if r.Number != 0 {
				unfinished = append(unfinished, ops[i])
			}
		}
		ops = unfinished
	}
	return nil
}

// levelThatFrees returns the largest size such that cutting all histories to it frees some bytes, or 0 if none does.
func levelThatFrees(histories []store.History, bytes int64) int64 {
	var low, high int64
	for _, h := range histories {
		high = max(high, h.Bytes)
	}

	for low < high {
		middle := high - (high-low)/2
		if freedAt(histories, middle) >= bytes {
			low = middle
		} else {
			high = middle - 1
		}
	}
	return low
}

func freedAt(histories []store.History, level int64) (freed int64) {
	for _, h := range histories {
		freed += max(0, h.Bytes-max(level, h.Floor))
	}
	return freed
}
