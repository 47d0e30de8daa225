package object

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// journalRunner runs objects in Go, through the host operations that JavaScript uses. An object appends the first word of each
// call to a stored journal, and answers with its node and the journal. The first entry sets an alarm, which appends "alarm".
// A call without a word stores nothing. The word "timer" gives the instance a pending timer, and "hang" gets no answer.
// The word "slow" waits before it is stored, and "relay" then also calls the room that the next word names.
type journalRunner struct {
	world *world
	node  perigee.NodeID
}

const (
	journalAlarmDelay = 2 * time.Second
	slowCallTime      = 1500 * time.Millisecond
)

func (r journalRunner) ObjectRevision(function, namespace string) (*perigee.Revision, string, error) {
	return r.world.View().Desired.Functions[function].Live, namespace, nil
}

func (r journalRunner) RunObject(ctx context.Context, _ *perigee.Revision, o *mailbox.Object) error {
	wake := make(chan struct{}, 1)
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	o.Mailbox.Attach(mailbox.Guest{Object: o, End: end, Wake: wake, Notify: func() { signal(wake) }})
	o.Mailbox.NotifyAlarms()
	host := hostcall.Host{Context: ctx, Charge: func(int) {}, Await: func(wait func()) { wait() }}
	g := &guest{session: hostcall.NewSession(host, o.Ops, mailbox.Ops(func(context.Context) *mailbox.Mailbox { return o.Mailbox }))}
	for ctx.Err() == nil && o.Lease.Context.Err() == nil && g.err == nil {
		if event, _ := g.call("mailbox.next").(int); event != 0 {
			r.handle(o, g, event>>4, event&15)
			continue
		}
		o.EndTurn()
		select {
		case <-wake:
		case <-ctx.Done():
		case <-o.Lease.Context.Done():
		case <-time.After(time.Second):
			if g.work == mailbox.NoWork {
				return mailbox.ErrAsleep
			}
		}
	}
	if err := errors.Join(context.Cause(ctx), g.err); err != nil {
		return err
	}
	o.EndTurn()
	return restarting
}

func (r journalRunner) handle(o *mailbox.Object, g *guest, handle, kind int) {
	const kindCall, kindAlarm, kindIdle = 9, 11, 13
	ctx := o.Lease.Context
	data, _ := g.call("mailbox.data").(string)
	switch kind {
	case kindIdle:
		g.call("object.idle", int(g.work))
	case kindCall:
		word, rest, _ := strings.Cut(data, " ")
		r.world.noteRun(word)
		switch word {
		case "timer":
			g.work = mailbox.Timers
		case "slow":
			time.Sleep(slowCallTime)
		case "relay":
			time.Sleep(slowCallTime)
			select {
			case <-r.world.sendIn(ctx, r.node, 1, room(rest, objectid.Anywhere), "nested").done:
			case <-ctx.Done():
			}
		case "hang":
			g.work = mailbox.PendingWork
			return
		}
		g.call("channel.sendText", fmt.Sprintf("%d.%s%s", handle, r.node, g.appendToJournal(word)))
	case kindAlarm:
		if short := r.world.shortages.Add(-1); short >= 0 && short%2 == 0 {
			g.err = &runtime.GuestError{Kind: runtime.GuestMemory, Limit: runtime.LimitNodeMemory}
			return
		} else if short >= 0 {
			o.ShortOfMemory()
			g.call("channel.sendText", fmt.Sprintf("%d.alarm() failed: out of memory", handle))
			return
		}

		var alarm struct{ Token int }
		g.err = json.Unmarshal([]byte(data), &alarm)
		if g.call("storage.beginAlarm", alarm.Token) == true {
			g.appendToJournal("alarm")
			g.call("storage.endAlarm", alarm.Token, true)
		}
		g.call("channel.sendText", fmt.Sprintf("%d.", handle))
	}
}

// guest makes host calls until the first one fails.
type guest struct {
	session *hostcall.Session
	work    mailbox.Work
	err     error
}

func (g *guest) appendToJournal(word string) string {
	journal, _ := g.call("storage.get", "journal").(string)
	if word == "" {
		return journal
	}
	if journal == "" {
		g.call("storage.setAlarm", int(time.Now().Add(journalAlarmDelay).UnixMilli()))
	}
	journal += " " + word
	g.call("storage.put", "\"journal\"\n"+journal)
	return journal
}

func (g *guest) call(values ...any) any {
	const tagBool, tagNumber, tagString, tagError = 1, 2, 3, 6
	if g.err != nil {
		return nil
	}
	var request []byte
	for _, value := range values {
		tag, payload := tagBool, []byte{1}
		switch v := value.(type) {
		case int:
			tag, payload = tagNumber, binary.LittleEndian.AppendUint64(nil, math.Float64bits(float64(v)))
		case string:
			tag, payload = tagString, []byte(v)
		}
		request = append(binary.LittleEndian.AppendUint32(request, uint32(len(payload)<<3|tag)), payload...)
	}
	reply := g.session.Call(request)
	switch payload := reply[4:]; reply[0] & 7 {
	case tagBool:
		return payload[0] != 0
	case tagNumber:
		return int(math.Float64frombits(binary.LittleEndian.Uint64(payload)))
	case tagString:
		return string(payload)
	case tagError:
		g.err = errors.New(string(payload))
	}
	return nil
}
