package object

import (
	"errors"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// A lack of the node's memory is not the fault of an object. An alarm that fails during one is repeated without using up a retry.
// A Workflow is ended before it can record a failure, and continues with a replay.

// maxShortagePause bounds the random wait before such an alarm is repeated. The alarms that have failed together would otherwise
// need the memory together again.
const maxShortagePause = 10 * time.Second

func (o *object) noteShortage() { o.shortages.Add(1) }

// isShortage reports whether an instance has ended with err because the node lacked memory.
func isShortage(err error) bool {
	guest, ok := errors.AsType[*runtime.GuestError](err)
	return errors.Is(err, mailbox.ErrShortage) || (ok && guest.Limit == runtime.LimitNodeMemory)
}

// watchBuffers changes the operations of an object's storage so that a result for which the node has no buffer counts as a shortage.
func (o *object) watchBuffers(storage hostcall.Ops, isWorkflow bool) {
	for name, op := range storage {
		storage[name] = func(c *hostcall.Call) (any, error) {
			result, err := op(c)
			if errors.Is(err, buffers.ErrExhausted) {
				o.noteShortage()
				if isWorkflow {
					o.mailbox.Abort(c, mailbox.ErrShortage)
				}
			}
			return result, err
		}
	}
}
