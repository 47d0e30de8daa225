package object

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/group"
)

var seeds = flag.Int("seeds", 3, "the number of runs of TestCallsRunInOrderAndAtMostOnce")

// A seed fixes the calls and faults, but not the scheduling of goroutines. All runs have moves. Two in three also have a kill and
// broken links, and half of those a restore.
func TestCallsRunInOrderAndAtMostOnce(t *testing.T) {
	var total orderCounts
	for seed := range uint64(*seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := &orderRun{seed: seed, faulty: seed%3 > 0, total: &total}
			inWorld(t, []perigee.NodeID{"fra-1", "fra-2", "fra-3"}, r.configure, func(*world) { r.run() })
		})
	}
	t.Cleanup(func() {
		t.Logf("%d calls answered, %d failed, %d moves, %d restores", total.answered.Load(), total.failed.Load(), total.moves.Load(), total.restores.Load())
	})
}

type orderCounts struct{ answered, failed, moves, restores atomic.Int64 }

type orderRun struct {
	*world
	seed   uint64
	faulty bool
	total  *orderCounts
	rooms  []mailbox.Stub
	calls  []orderedCall // the word of a call is its index

	// A restore may undo the calls that were open between these times.
	backupBegan, restored time.Time
}

type orderedCall struct {
	*testCall
	room      int
	caller    callerID
	began     time.Time
	abandoned bool
}

type callerID struct {
	process *testNode
	number  int
}

func (r *orderRun) random(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(r.seed, stream)) }

func pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

func upTo(random *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(d)))
}

func (r *orderRun) configure(w *world) {
	r.world = w
	var requests atomic.Uint64
	next := func() *rand.Rand { return r.random(100 + requests.Add(1)) }
	w.Delay = func(_, _ perigee.NodeID) time.Duration { return upTo(next(), 20*time.Millisecond) }
	w.Send = func(to http.RoundTripper, request *http.Request) (*http.Response, error) {
		if r.faulty && strings.Contains(request.URL.Path, "/objectlink") {
			ctx, cancel := context.WithCancel(request.Context())
			time.AfterFunc(upTo(next(), 15*time.Second), cancel)
			request = request.WithContext(ctx)
		}
		return to.RoundTrip(request)
	}
}

func (r *orderRun) run() {
	r.rooms = []mailbox.Stub{room(fmt.Sprint("a", r.seed), objectid.Anywhere), room(fmt.Sprint("b", r.seed), objectid.Anywhere)}
	var faults sync.WaitGroup
	for i, stub := range r.rooms {
		faults.Go(func() { r.moveAround(r.random(uint64(10+i)), stub) })
	}
	if r.faulty {
		faults.Go(r.killAndRestore)
	}
	var done atomic.Bool
	go func() {
		faults.Wait()
		done.Store(true)
	}()
	for random := r.random(0); !done.Load(); time.Sleep(upTo(random, 100*time.Millisecond+time.Duration(len(r.calls))*3*time.Millisecond)) {
		r.sendBurst(random)
	}
	for _, c := range r.calls {
		if !c.abandoned {
			r.await(c.testCall)
		}
	}
	time.Sleep(journalAlarmDelay)
	for i, stub := range r.rooms {
		r.checkJournal(i, r.finalJournal(stub))
	}
}

// sendBurst makes calls that overlap. Some are large enough for the bulk stream, and some callers leave at once.
func (r *orderRun) sendBurst(random *rand.Rand) {
	from, room := pick(random, r.ids), random.IntN(len(r.rooms))
	for range 1 + random.IntN(6) {
		c := orderedCall{room: room, caller: callerID{r.node(from), random.IntN(2)}, began: time.Now(), abandoned: random.IntN(8) == 0}
		text := strconv.Itoa(len(r.calls))
		if random.IntN(8) == 0 {
			text += strings.Repeat(" ", maxInlineBytes)
		}
		c.testCall = r.send(from, c.caller.number, r.rooms[room], text)
		if c.abandoned {
			c.port.Deliver(mailbox.CloseFrame(websocket.CloseAbnormal, ""))
		}
		r.calls = append(r.calls, c)
		time.Sleep(upTo(random, 15*time.Millisecond))
	}
}

func (r *orderRun) moveAround(random *rand.Rand, stub mailbox.Stub) {
	at := 0
	for range 5 {
		time.Sleep(upTo(random, 600*time.Millisecond))
		at += 1 + random.IntN(2)
		if err := r.move(stub, r.ids[at%len(r.ids)]); err == nil {
			r.total.moves.Add(1)
		}
	}
}

func (r *orderRun) killAndRestore() {
	random := r.random(1)
	time.Sleep(upTo(random, 3*time.Second))
	var backup []cellDump
	if r.seed%3 == 2 {
		r.backupBegan = time.Now()
		backup = r.backUp()
	}
	victim := pick(random, r.ids)
	r.Stop(victim)
	time.Sleep(upTo(random, 3*time.Second))
	r.start(victim)
	if backup != nil {
		r.restore(backup)
		r.restored = time.Now()
		r.total.restores.Add(1)
	}
	time.Sleep(time.Second)
}

type cellDump struct {
	key   group.Key
	parts [][]byte
}

// backUp saves one cell after the other, while objects move between them.
func (r *orderRun) backUp() (dumps []cellDump) {
	ctx, n := r.t.Context(), r.node(r.ids[0])
	for _, id := range r.ids {
		_, err := n.cfg.Groups.Cells().EnsureCell(ctx, "chat", id, objectid.Anywhere)
		r.check(err)
	}
	cells := group.Cells(r.View(), "chat")
	for _, c := range cells {
		r.check(n.cfg.Store.Hold(ctx, c.Key, "backup", time.Minute))
	}
	for _, c := range cells {
		dump := cellDump{key: c.Key}
		r.check(n.state.Dump(ctx, c.Key.String(), func(part []byte) error {
			dump.parts = append(dump.parts, slices.Clone(part))
			return nil
		}))
		dumps = append(dumps, dump)
	}
	for _, c := range cells {
		r.check(n.cfg.Store.EndHold(ctx, c.Key, "backup"))
	}
	return dumps
}

func (r *orderRun) restore(dumps []cellDump) {
	for _, dump := range dumps {
		poll.NoError(r.t, time.Minute, "the restore of "+dump.key.String(), func() error {
			parts, n := dump.parts, r.node(group.LatestPrimary(r.View(), "chat").Node)
			_, err := n.state.Replace(r.t.Context(), dump.key.String(), func() (part []byte, _ error) {
				if len(parts) == 0 {
					return nil, io.EOF
				}
				part, parts = parts[0], parts[1:]
				return part, nil
			})
			return err
		})
	}
}

func (r *orderRun) finalJournal(stub mailbox.Stub) (journal []string) {
	poll.NoError(r.t, time.Minute, "the journal with its alarm", func() error {
		c := r.await(r.send(r.ids[0], 0, stub, ""))
		journal = c.journal
		if len(journal) > 0 && !slices.Contains(journal, "alarm") {
			return fmt.Errorf("it has %v", journal)
		}
		return c.err
	})
	return journal
}

func (r *orderRun) checkJournal(room int, journal []string) {
	latest := map[callerID]int{}
	for i, word := range journal {
		if slices.Contains(journal[:i], word) {
			r.t.Errorf("%s is repeated in %v", word, journal)
		}
		if n, err := strconv.Atoi(word); err == nil {
			caller := r.calls[n].caller
			if n < latest[caller] {
				r.t.Errorf("the call %d ran after %d of the same caller", n, latest[caller])
			}
			latest[caller] = n
		}
	}
	for n, c := range r.calls {
		switch {
		case c.room != room:
		case !r.faulty && (c.err != nil || !slices.Contains(journal, strconv.Itoa(n))):
			r.t.Errorf("the call %d was lost without any fault: %v", n, c.err)
		case c.abandoned:
		case c.err != nil:
			r.total.failed.Add(1)
		default:
			r.total.answered.Add(1)
			mayBeUndone := !c.ended.Before(r.backupBegan) && !c.began.After(r.restored)
			if !mayBeUndone && !slices.Equal(c.journal, journal[:min(len(journal), len(c.journal))]) {
				r.t.Errorf("the call %d saw %v on %s, which is no prefix of %v", n, c.journal, c.node, journal)
			}
		}
	}
}
