package objectdb

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/store"
)

var seeds = flag.Int("seeds", 8, "the number of runs of TestObjectsSurviveMovesKillsAndRestores")

// A seed fixes the random numbers, but not the order of goroutines that wake at the same instant.
func TestObjectsSurviveMovesKillsAndRestores(t *testing.T) {
	totals := map[string]int{}
	for seed := range *seeds {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			s := &seededRun{random: rand.New(rand.NewPCG(uint64(seed), 58)), totals: totals}
			hooks := cellHooks{send: s.unreliably, disk: func() { s.sleep(10 * time.Millisecond) }, applied: s.observe, alarm: s.runAlarm, continuous: seed%3 != 0}
			simulateCells(t, hooks, s.run)
		})
	}
	t.Log(totals)
	if totals["moves"] == 0 || totals["writes"] == 0 {
		t.Error("the runs did nothing")
	}
}

// seededRun uses and moves a few objects while cells and messages fail.
type seededRun struct {
	*cellWorld
	objects  []*trackedObject
	calm     atomic.Bool // the faults and the clients have ended
	forkedAt time.Time

	mu     sync.Mutex // guards the fields below
	random *rand.Rand
	totals map[string]int
	trace  []string
}

// contents is what an object stores. The zero value is a deleted object.
type contents struct {
	value string
	alarm int64
}

func (c contents) String() string { return fmt.Sprintf("%.8q with alarm %d", c.value, c.alarm) }

type trackedWrite struct {
	contents
	*event
}

type trackedObject struct {
	ref       Ref
	directory uint16
	turn      chan struct{} // a lock that guards instances
	instances map[*process]*Storage

	// The lock cellWorld.commits guards the remaining fields.
	writing contents
	writes  []trackedWrite
	allowed []contents // there is only one, except between a fork and the next read
	owners  [cellCount]bool
}

func (s *seededRun) intN(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.random.IntN(n)
}

func (s *seededRun) sleep(limit time.Duration) { time.Sleep(time.Duration(s.intN(int(limit)))) }
func (s *seededRun) anyCell() uint16           { return uint16(s.intN(cellCount)) }

// note counts an event, and keeps it for the report of a failure.
func (s *seededRun) note(kind string, details ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.totals[kind]++
	s.trace = append(s.trace, fmt.Sprintln(time.Now().Format("04:05.000"), kind, details))
}

func (s *seededRun) fail(o *trackedObject, format string, args ...any) {
	s.note("failures")
	s.t.Errorf("object %x: %s", o.ref.ID[:2], fmt.Sprintf(format, args...))
}

func (s *seededRun) run(w *cellWorld) {
	s.cellWorld, s.forkedAt = w, time.Now()
	s.t.Cleanup(func() {
		if s.t.Failed() {
			s.t.Log(strings.Join(s.trace, ""))
		}
	})
	unique := Ref{"shop", "Cart", objectid.New("Cart", objectid.Anywhere).InCell("Cart", 1)}
	for directory, ref := range []Ref{named("a"), unique} {
		o := &trackedObject{ref: ref, directory: uint16(directory), turn: make(chan struct{}, 1), instances: map[*process]*Storage{}}
		o.writes, o.allowed, o.owners[directory] = []trackedWrite{{event: &event{}}}, []contents{{}}, true
		s.objects = append(s.objects, o)
	}
	var clients sync.WaitGroup
	repeat := func(limit time.Duration, act func()) {
		clients.Go(func() {
			for s.sleep(limit); !s.calm.Load(); s.sleep(limit) {
				act()
			}
		})
	}
	for _, o := range s.objects {
		repeat(3*time.Second, func() { s.call(o) })
		repeat(4*time.Second, func() { s.move(o) })
	}
	for range 4 {
		for range 3 {
			s.sleep(3 * time.Second)
			s.save(s.cells[s.anyCell()])
		}
		s.injectFault()
	}
	s.calm.Store(true)
	clients.Wait()
	s.checkEnd()
}

// unreliably delays, loses and repeats requests, and loses responses.
func (s *seededRun) unreliably(_ uint16, _ *objectmove.Request, deliver delivery) (*objectmove.Response, error) {
	s.sleep(100 * time.Millisecond)
	defer s.sleep(100 * time.Millisecond)
	if s.calm.Load() {
		return deliver()
	}
	if s.intN(6) == 0 {
		s.note("late or repeated messages")
		time.AfterFunc(time.Duration(s.intN(20_000)>>s.intN(6))*time.Millisecond, func() { _, _ = deliver() })
	}
	switch s.intN(36) {
	case 0:
		_, _ = deliver()
	case 1:
	default:
		return deliver()
	}
	s.note("lost messages")
	return nil, errors.New("the message was lost")
}

// observe records each write, and checks that no two cells would serve an object.
func (s *seededRun) observe(c *testCell, e *event) {
	op := e.command.Ops[0]
	for _, o := range s.objects {
		name := o.ref.database()
		if op.Kind == store.OpCommitPages && op.Bucket == name {
			s.note("writes", c.key, name[:10], o.writing)
			o.writes, o.allowed = append(o.writes, trackedWrite{o.writing, e}), []contents{o.writing}
			if !o.owners[c.key.Cell] {
				s.fail(o, "%s has committed without owning it", c.key)
			}
		}
		if op.Kind < store.OpSeal {
			continue
		}
		s.view(c.key.Cell, func(tx *store.Tx) {
			row := tx.Owner(name)
			o.owners[c.key.Cell] = !tx.Ownership().Forked && (row.State == store.Owned || (row.State == store.Unlisted && c.key.Cell == o.directory))
			s.note("checks for two owners", c.key, name[:10], "op", op.Kind, "state", row.State, "epoch", row.Epoch, "at", row.Location)
		})
		if first := slices.Index(o.owners[:], true); slices.Contains(o.owners[first+1:], true) {
			s.fail(o, "two owners: %v", o.owners)
		}
	}
}

// call offers a call to all cells in turn, whatever the directory says.
func (s *seededRun) call(o *trackedObject) {
	first := s.anyCell()
	if s.intN(3) == 0 {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		p := s.at(first)
		_, _ = p.Place(ctx, p.group, o.ref, Placement{Reason: "first call"})
	}
	for i := range uint16(cellCount) {
		if s.use(s.at((first+i)%cellCount), o, s.change) == nil {
			return
		}
	}
}

func (s *seededRun) change(st *Storage, c contents) (contents, error) {
	switch s.intN(6) {
	case 0:
		return c, nil
	case 1:
		return deleteContents(st, c)
	case 2, 3:
		c.alarm = time.Now().UnixMilli() + int64(s.intN(5000))
		return c, st.SetAlarm(c.alarm)
	}
	c.value = strings.Repeat(fmt.Sprintf("%08d", s.intN(1e8)), 1<<s.intN(12))
	return c, st.Put(st.ctx, Pair{"value", c.value})
}

func deleteContents(st *Storage, _ contents) (contents, error) {
	return contents{}, st.DeleteAll(st.ctx, false)
}

// use reads an object, checks its contents and changes them. An instance is never told that its object has left.
func (s *seededRun) use(p *process, o *trackedObject, change func(*Storage, contents) (contents, error)) (err error) {
	o.turn <- struct{}{}
	defer func() { <-o.turn }()
	st := o.instances[p]
	if st == nil {
		st, err = p.Open(p.group, o.ref, Options{})
		if err != nil {
			return err
		}
		o.instances[p] = st
	}
	defer func() {
		if err != nil || s.calm.Load() || s.intN(2) == 0 {
			st.Close()
			delete(o.instances, p)
		}
	}()
	present, err := s.read(st, o)
	if err != nil {
		return err
	}
	next, err := change(st, present)
	if err != nil {
		return err
	}
	unlock := s.lock()
	o.writing = next
	unlock()
	if err := (&object{Storage: st}).settle(); err != nil {
		return err
	}
	defer s.lock()()
	if !slices.Contains(o.allowed, next) {
		s.fail(o, "%v was acknowledged without a commit", next)
	}
	return nil
}

func (s *seededRun) read(st *Storage, o *trackedObject) (contents, error) {
	value, errValue := st.Get(st.ctx, "value")
	alarm, errAlarm := st.Alarm()
	defer s.lock()()
	if err := errors.Join(errValue, errAlarm, st.Ticket().Err()); err != nil {
		return contents{}, err
	}
	s.note("reads")
	c := contents{value, alarm}
	if !slices.Contains(o.allowed, c) {
		s.fail(o, "%s has %v, want one of %v", st.term.key, c, o.allowed)
	}
	o.allowed = []contents{c}
	return c, nil
}

func (s *seededRun) runAlarm(p *process, a Alarm) error {
	if a.Retries == 0 && s.intN(3) == 0 {
		return errors.New("the handler has failed")
	}
	o := s.objects[slices.IndexFunc(s.objects, func(o *trackedObject) bool { return o.ref == a.Ref })]
	return s.use(p, o, func(st *Storage, c contents) (contents, error) {
		if due, err := st.BeginAlarm(a.Token); !due {
			return c, err
		}
		s.note("alarms")
		return contents{value: c.value}, st.EndAlarm(a.Token, true)
	})
}

func (s *seededRun) move(o *trackedObject) {
	for from := range uint16(cellCount) {
		p, to := s.at(from), (from+1+uint16(s.intN(cellCount-1)))%cellCount
		if _, err := p.Owns(p.group, o.ref); err != nil {
			continue
		}
		pause := func(context.Context) (func(), error) { s.sleep(time.Second); return func() {}, nil } // calls go on meanwhile
		if p.Move(s.t.Context(), p.group, o.ref, to, Placement{Reason: "test"}, pause) == nil {
			s.note("moves")
		}
		return
	}
}

// checkEnd expects that the directory finds each object, that its last alarm has run, and that deleting it leaves nothing.
func (s *seededRun) checkEnd() {
	for range 4 {
		for _, c := range s.cells {
			s.save(c)
		}
		time.Sleep(6 * time.Second)
	}
	for _, o := range s.objects {
		var err error
		for range 5 { // an old instance fails once, and an empty object may be on its way home
			var at Location
			at, err = s.at(0).Locate(s.t.Context(), o.ref)
			s.must(err)
			err = s.use(s.at(at.Cell), o, func(st *Storage, c contents) (contents, error) {
				if c.alarm != 0 {
					s.fail(o, "its alarm has not run")
				}
				return deleteContents(st, c)
			})
			if err == nil {
				break
			}
		}
		s.must(err)
		for _, st := range o.instances {
			st.Close()
		}
	}
	s.awaitNoRows()
}
