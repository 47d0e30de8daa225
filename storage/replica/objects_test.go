package replica_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

func TestObjectsLoseNothingUnderRandomFaults(t *testing.T) {
	need.LongOrRace(t)
	replica.Seeds(t, 5, func(t *testing.T, seed uint64) {
		runObjectTrial(t, seed, (*objectdb.Storage).Ticket).expectNoViolation(t)
	})
}

func TestObjectTrialsDetectAMissingGateOrBarrier(t *testing.T) {
	need.Long(t)
	for violation, gate := range map[string]outputGate{
		duplicateAnswer: func(*objectdb.Storage) *objectdb.Ticket { return nil },
		staleAnswer:     (*objectdb.Storage).WriteTicket,
	} {
		for seed, found := uint64(1), 0; found == 0; seed++ {
			if seed > 100 {
				t.Fatalf("no trial has found any %s", violation)
			}
			found = runObjectTrial(t, seed, gate).counts[violation]
			t.Logf("seed %d has %d %s", seed, found, violation)
		}
	}
}

func TestMeasuresHowOftenRandomFaultsBreakObjects(t *testing.T) {
	need.Benchmark(t)
	totals := map[string]int{}
	replica.Seeds(t, 1000, func(t *testing.T, seed uint64) {
		defer func() {
			if totals["violations_trials"]++; t.Failed() {
				totals["violations"]++
			}
		}()
		tr := runObjectTrial(t, seed, (*objectdb.Storage).Ticket)
		for name, n := range tr.counts {
			totals[name] += n
		}
		tr.expectNoViolation(t)
	})
	for _, name := range append([]string{"violations", "violations_trials", answers, failovers, alarmsSet}, objectViolations...) {
		fmt.Printf("FIGURE object_%s %d\n", name, totals[name])
	}
}

// The events that a trial counts.
const (
	answers   = "answers"
	failovers = "failovers"
	alarmsSet = "alarms"

	lostWrite       = "lost_writes"
	duplicateAnswer = "duplicate_answers"
	staleAnswer     = "stale_answers"
	missedAlarm     = "missed_alarms"
	earlyAlarm      = "early_alarms"
	tornWrite       = "torn_writes"
)

var objectViolations = []string{lostWrite, duplicateAnswer, staleAnswer, missedAlarm, earlyAlarm, tornWrite}

const (
	trialObjects = 2
	// quietObject writes only in the first call of each instance. A deposed primary then has no commit that holds its answers back.
	quietObject   = 1
	objectClients = 3
	objectFaults  = 4
)

// outputGate returns the ticket for which an answer waits.
type outputGate func(*objectdb.Storage) *objectdb.Ticket

// objectTrial runs a model of an object on every replica that believes that it leads. The object issues consecutive numbers,
// and reports the latest one. It also takes jobs, which its alarm completes when they are due.
type objectTrial struct {
	*objectdb.Service
	gate outputGate

	mu        sync.Mutex // guards the fields below
	instances map[instanceKey]*instance
	terms     map[uint64]bool
	objects   [trialObjects]objectHistory
	counts    map[string]int
}

// objectHistory is what the clients were told.
type objectHistory struct {
	latest int
	issued map[int]string // the call that got each number
	jobs   []string
}

type instanceKey struct {
	group  *replica.Group
	object byte
}

type instance struct {
	*objectdb.Storage
	busy   chan struct{} // has a value during a turn
	called bool
}

func runObjectTrial(t *testing.T, seed uint64, gate outputGate) *objectTrial {
	tr := &objectTrial{gate: gate, instances: map[instanceKey]*instance{}, terms: map[uint64]bool{}, counts: map[string]int{}}
	for i := range tr.objects {
		tr.objects[i].issued = map[int]string{}
	}
	replica.RunWithFaults(t, seed, objectFaults, func(ctx context.Context, choose func(*rand.Rand) *replica.Group) {
		tr.Service = objectdb.New(objectdb.Config{Pages: pagedb.NewSet(pagedb.Config{}), Logger: slog.New(slog.DiscardHandler)})
		tr.HandleAlarms(tr.runAlarm)
		var clients sync.WaitGroup
		for i := range objectClients {
			clients.Go(func() { tr.runClient(ctx, i, rand.New(rand.NewPCG(seed, uint64(i+1))), choose) })
		}
		clients.Wait()
		// Without any further call, the primary has to complete the remaining jobs.
		for r, end := rand.New(rand.NewPCG(seed, 0)), time.Now().Add(3*time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
			if g := choose(r); g != nil && tr.Lead(g) == nil && !hasAlarms(g) { // a node's upkeep calls Lead
				break
			}
		}
		tr.Close()
	}, tr.check)
	tr.counts[failovers] = len(tr.terms) - 1
	return tr
}

func hasAlarms(g *replica.Group) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if g.Barrier(ctx) != nil {
		return true
	}
	summary, err := g.Summary()
	return err != nil || (len(summary.Namespaces) > 0 && summary.Namespaces[0].Alarms > 0)
}

func (tr *objectTrial) expectNoViolation(t *testing.T) {
	for _, name := range objectViolations {
		if tr.counts[name] > 0 {
			t.Errorf("%s in %v", name, tr.counts)
		}
	}
}

func objectRef(g *replica.Group, object byte) objectdb.Ref {
	return objectdb.Ref{Function: g.Name(), Namespace: "Counter", ID: objectdb.ID{object}}
}

// activate returns the instance of an object, and starts one if necessary.
func (tr *objectTrial) activate(g *replica.Group, object byte) (*instance, error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	key := instanceKey{g, object}
	if in := tr.instances[key]; in != nil && in.Context().Err() == nil {
		return in, nil
	}
	st, err := tr.Open(g, objectRef(g, object), objectdb.Options{})
	if err != nil {
		return nil, err
	}
	tr.terms[g.Status().Term], tr.instances[key] = true, &instance{Storage: st, busy: make(chan struct{}, 1)}
	return tr.instances[key], nil
}

// turn runs code without an await. An error destroys the instance, like a trap.
func (in *instance) turn(code func() error) error {
	in.busy <- struct{}{}
	defer func() { <-in.busy }()
	if err := code(); err != nil {
		in.Close()
		return err
	}
	in.Commit()
	return nil
}

func (in *instance) count() (int, error) {
	text, err := in.Get(context.Background(), "count")
	n, _ := strconv.Atoi(text) // 0 at first
	return n, err
}

func (in *instance) put(key, value string) error {
	return in.Put(context.Background(), objectdb.Pair{Key: key, Value: value})
}

func (in *instance) list(prefix string) (values map[string]string, err error) {
	values = map[string]string{}
	err = in.List(context.Background(), objectdb.Range{Prefix: prefix}, func(key, value []byte) { values[strings.TrimPrefix(string(key), prefix)] = string(value) })
	return values, err
}

// wakeAt sets the alarm, unless it is earlier.
func (in *instance) wakeAt(unixMilli int64) error {
	at, err := in.Alarm()
	if err != nil || (at != 0 && at <= unixMilli) {
		return err
	}
	return in.SetAlarm(unixMilli)
}

func (tr *objectTrial) runClient(ctx context.Context, client int, r *rand.Rand, choose func(*rand.Rand) *replica.Group) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for n := 0; ctx.Err() == nil; n++ {
		// The clients start at the same instants, so that their commits share batches.
		time.Sleep(time.Until(time.Now().Truncate(200 * time.Millisecond).Add(time.Duration(1+r.IntN(2)) * 200 * time.Millisecond)))
		if g := choose(r); g != nil {
			c := objectCall{id: fmt.Sprintf("c%dn%d", client, n), object: byte(r.IntN(trialObjects)), choice: r.IntN(20), delay: time.Duration(r.IntN(6000)) * time.Millisecond}
			calls.Go(func() { tr.call(g, c) })
		}
	}
}

type objectCall struct {
	id     string
	object byte
	choice int
	delay  time.Duration // delay of a job
}

var errCrash = errors.New("the instance has crashed")

func (tr *objectTrial) call(g *replica.Group, c objectCall) {
	h := &tr.objects[c.object]
	tr.mu.Lock()
	latest := h.latest
	tr.mu.Unlock()
	in, err := tr.activate(g, c.object)
	if err != nil {
		return
	}
	crashes, issues, takesJob := c.choice == 0, c.choice < 8, c.choice >= 16
	var number int
	var ticket *objectdb.Ticket
	err = in.turn(func() (err error) {
		if c.object == quietObject {
			issues, takesJob, in.called = !in.called, false, true
		}
		if number, err = in.count(); err == nil && issues {
			number++
			err = in.put("count", strconv.Itoa(number))
		}
		if err == nil && takesJob {
			due := time.Now().Add(c.delay).UnixMilli()
			err = errors.Join(in.put("job:"+c.id, strconv.FormatInt(due, 10)), in.wakeAt(due))
		}
		if ticket = tr.gate(in.Storage); err != nil || !issues { // the output must not split the turn's writes
			return err
		}
		if crashes {
			return errCrash
		}
		return in.put("issued:"+strconv.Itoa(number), c.id)
	})
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err != nil || ticket.Wait(ctx) != nil {
		return
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.counts[answers]++
	switch {
	case issues && h.issued[number] != "":
		tr.counts[duplicateAnswer]++
	case number < latest:
		tr.counts[staleAnswer]++
	case issues:
		h.issued[number] = c.id
	case takesJob:
		h.jobs = append(h.jobs, c.id)
		tr.counts[alarmsSet]++
	}
	h.latest = max(h.latest, number)
}

// runAlarm completes the jobs that are due. It waits in the middle, and some first attempts fail.
func (tr *objectTrial) runAlarm(ctx context.Context, a objectdb.Alarm) error {
	if time.Now().Before(a.Time) {
		tr.mu.Lock()
		tr.counts[earlyAlarm]++
		tr.mu.Unlock()
	}
	in, err := tr.activate(a.Group, a.ID[0])
	if err != nil {
		return errors.Join(err, objectdb.ErrNotRun)
	}
	due := false
	if err := in.turn(func() (err error) { due, err = in.BeginAlarm(a.Token); return err }); err != nil {
		return err
	}
	time.Sleep(300 * time.Millisecond)
	var ticket *objectdb.Ticket
	if err := in.turn(func() error {
		defer func() { ticket = in.Ticket() }()
		if !due {
			return nil
		}
		if a.Retries == 0 && a.Time.UnixMilli()%4 == 0 {
			return errCrash
		}
		jobs, err := in.list("job:")
		for id, text := range jobs {
			if at, _ := strconv.ParseInt(text, 10, 64); at > time.Now().UnixMilli() {
				err = errors.Join(err, in.wakeAt(at))
			} else {
				_, errDelete := in.Delete(ctx, "job:"+id)
				err = errors.Join(err, errDelete, in.put("done:"+id, "1"))
			}
		}
		return errors.Join(err, in.EndAlarm(a.Token, true))
	}); err != nil {
		return err
	}
	return ticket.Wait(ctx)
}

// check compares what the clients were told with the final storage.
func (tr *objectTrial) check(leader *replica.Group) error {
	s := objectdb.New(objectdb.Config{Pages: pagedb.NewSet(pagedb.Config{})})
	defer s.Close()
	for object, h := range tr.objects {
		st, err := s.Open(leader, objectRef(leader, byte(object)), objectdb.Options{})
		if err != nil {
			return err
		}
		in := &instance{Storage: st}
		count, errCount := in.count()
		issued, errIssued := in.list("issued:")
		done, errDone := in.list("done:")
		if in.Close(); errors.Join(errCount, errIssued, errDone) != nil {
			return errors.Join(errCount, errIssued, errDone)
		}
		if count != len(issued) {
			tr.counts[tornWrite]++
		}
		if count < h.latest {
			tr.counts[lostWrite]++
		}
		for number, id := range h.issued {
			if issued[strconv.Itoa(number)] != id {
				tr.counts[lostWrite]++
			}
		}
		for _, id := range h.jobs {
			if done[id] == "" {
				tr.counts[missedAlarm]++
			}
		}
	}
	if tr.counts[answers] == 0 {
		return errors.New("no call was answered")
	}
	return nil
}
