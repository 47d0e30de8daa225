package replica_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/pagesql"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestSQLStaysSerializableUnderRandomFaults(t *testing.T) {
	need.LongOrRace(t)
	replica.Seeds(t, 8, func(t *testing.T, seed uint64) { runSQLTrial(t, seed) })
}

func TestMeasuresHowOftenRandomFaultsBreakSQL(t *testing.T) {
	need.Benchmark(t)
	trials, failed, outcomes := 0, 0, map[string]int{}
	replica.Seeds(t, 1000, func(t *testing.T, seed uint64) {
		defer func() {
			if trials++; t.Failed() {
				failed++
			}
		}()
		for outcome, n := range runSQLTrial(t, seed) {
			outcomes[outcome] += n
		}
	})
	t.Log(outcomes)
	fmt.Printf("FIGURE sql_violations %d\nFIGURE sql_violations_trials %d\n", failed, trials)
}

const (
	sqlClients = 4
	sqlFaults  = 5

	// Every transaction that writes appends its ID to the table log, so the final table is the serial order. A transaction
	// reports the last row that it saw, and how far the tables that a trigger maintains are from the log.
	sqlSchema = `CREATE TABLE IF NOT EXISTS log (position INTEGER PRIMARY KEY, id TEXT, noise DEFAULT (randomblob(abs(random() % 600))));
		CREATE TABLE IF NOT EXISTS total AS SELECT 0 AS n;
		CREATE VIRTUAL TABLE IF NOT EXISTS search USING fts5(id);
		CREATE TRIGGER IF NOT EXISTS appended AFTER INSERT ON log BEGIN UPDATE total SET n = n + 1; END;
		INSERT OR IGNORE INTO log (position, id) VALUES (1, 'start');`
	sqlObserve = "SELECT position, id, (SELECT n FROM total) - position FROM log ORDER BY position DESC LIMIT 1;"
)

// sqlTrial checks that the transactions of several connections are strictly serializable. The connections move from node to
// node without being reopened.
type sqlTrial struct {
	set *pagedb.Set

	mu       sync.Mutex     // guards the fields below
	latest   int            // the highest position that any client has been told
	observed map[string]int // the positions of IDs, according to acknowledged transactions
	refused  []string       // IDs that were reported as not applied
	exports  map[pagedb.Bookmark][sha256.Size]byte
	outcomes map[string]int
	err      error
}

// runSQLTrial returns how many transactions had each outcome.
func runSQLTrial(t *testing.T, seed uint64) map[string]int {
	tr := &sqlTrial{observed: map[string]int{}, exports: map[pagedb.Bookmark][sha256.Size]byte{}, outcomes: map[string]int{}}
	tr.set = pagedb.NewSet(pagedb.Config{Write: func(ctx context.Context, g *replica.Group, c *store.Command, _ bool) (store.Result, error) {
		if p := c.Ops[0].Pages; p != nil && p.Staged > 0 {
			time.Sleep(2 * time.Second) // gives a fault the time to interrupt a large transaction
		}
		return g.Propose(ctx, c)
	}})
	replica.RunWithFaults(t, seed, sqlFaults, func(ctx context.Context, choose func(*rand.Rand) *replica.Group) {
		var clients sync.WaitGroup
		for i := range sqlClients {
			clients.Go(func() { tr.runClient(ctx, i, rand.New(rand.NewPCG(seed, uint64(i+1))), choose) })
		}
		clients.Wait()
	}, tr.check)
	return tr.outcomes
}

func (tr *sqlTrial) record(outcome string, err error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.outcomes[outcome]++
	tr.err = errors.Join(tr.err, err)
}

func (tr *sqlTrial) runClient(ctx context.Context, client int, r *rand.Rand, choose func(*rand.Rand) *replica.Group) {
	conn, err := pagesql.Open(nil)
	if err != nil {
		tr.record("failed", err)
		return
	}
	defer conn.Close()
	largeAt := -1
	if client == 1 && r.IntN(3) == 0 {
		largeAt = r.IntN(20)
	}
	for n, created := 0, false; ctx.Err() == nil; n++ {
		// The clients start at the same instants, so that their commits share batches.
		time.Sleep(time.Until(time.Now().Truncate(400 * time.Millisecond).Add(time.Duration(1+r.IntN(2)) * 400 * time.Millisecond)))
		g := choose(r)
		if g == nil {
			continue
		}
		f, id := tr.set.Open(g, "main", pagedb.Options{}), fmt.Sprintf("c%dn%d", client, n)
		conn.File = pagesql.Direct{File: f}
		appendID := fmt.Sprintf("INSERT INTO log (id) VALUES ('%s');", id)
		write := func(sql string) bool {
			return tr.transact(conn, f, id, "BEGIN IMMEDIATE;"+sql+appendID+sqlObserve+"COMMIT")
		}
		switch choice := r.IntN(15); {
		case !created:
			created = write(sqlSchema)
		case n == largeAt:
			write("CREATE TABLE large AS SELECT randomblob(1100000);")
		case choice == 0:
			tr.export(f)
		case choice < 4 || client == 0:
			tr.transact(conn, f, "", sqlObserve)
		case choice == 4: // reads unconfirmed pages, and writes nothing
			tr.transact(conn, f, "", "BEGIN IMMEDIATE;"+sqlObserve+"DELETE FROM log; ROLLBACK")
		case choice == 5: // begins as a reader
			tr.transact(conn, f, id, strings.TrimSuffix(appendID, ";")+" RETURNING position, id, 0")
		case choice == 12 || choice == 13:
			tr.readAndConfirmLater(conn, f, r, choose)
		case choice == 14: // a snapshot that others overtake, and that then tries to write
			pause := time.Duration(r.IntN(3)) * 300 * time.Millisecond
			tr.judge(id, "a deferred transaction", func() (string, error) {
				first, err := conn.Run("BEGIN DEFERRED;" + sqlObserve)
				time.Sleep(pause)
				if again, _ := conn.Run(sqlObserve); err == nil && again != "" && again != first {
					err = fmt.Errorf("the snapshot has changed from %q to %q", first, again)
				}
				if err != nil {
					return finish(conn, f, "", err)
				}
				row, err := conn.Run(fmt.Sprintf("INSERT INTO log (position, id) VALUES (%s + 1, '%s');", strings.Fields(first)[0], id) + sqlObserve + "COMMIT")
				return finish(conn, f, row, err)
			})
		case choice == 6:
			write("SAVEPOINT s; DELETE FROM log; DROP TABLE total; ROLLBACK TO s; RELEASE s;")
		case choice == 7:
			write(fmt.Sprintf("DROP TABLE IF EXISTS t%d; CREATE TABLE IF NOT EXISTS t%d AS SELECT random(), datetime('now');", r.IntN(3), r.IntN(3)))
		case choice == 8:
			write("INSERT INTO search SELECT id FROM log ORDER BY random() LIMIT 2;")
		default:
			write("UPDATE log SET noise = randomblob(100) WHERE position = abs(random() % 50);")
		}
	}
}

// isExpected reports whether faults explain an error.
func isExpected(err error) bool {
	expected := []error{replica.ErrNotLeader, store.ErrClosed, pagedb.ErrAborted, pagedb.ErrUnknown, pagedb.ErrBusy, pagedb.ErrReadingLost, context.DeadlineExceeded}
	return slices.ContainsFunc(expected, func(target error) bool { return errors.Is(err, target) })
}

// transact runs a transaction that appends id, unless that is "", and reports whether it was acknowledged.
func (tr *sqlTrial) transact(conn *pagesql.Conn, f *pagedb.File, id, sql string) bool {
	return tr.judge(id, sql, func() (string, error) {
		row, err := conn.Run(sql)
		return finish(conn, f, row, err)
	})
}

// readAndConfirmLater reads under the write lock without waiting, as a guest with an output gate does. It confirms that after the
// rollback, with whichever node it finds then.
func (tr *sqlTrial) readAndConfirmLater(conn *pagesql.Conn, f *pagedb.File, r *rand.Rand, choose func(*rand.Rand) *replica.Group) {
	tr.judge("", "a read that is confirmed later", func() (string, error) {
		if err := f.Begin(context.Background(), true); err != nil {
			return "", err
		}
		reading := f.Reading()
		conn.File = begunFile{pagesql.Direct{File: f}}
		row, err := conn.Run(sqlObserve)
		f.End()
		time.Sleep(time.Duration(r.IntN(3)*r.IntN(3)) * time.Second)
		g := choose(r)
		if g == nil {
			return "", replica.ErrNotLeader
		}
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return row, cmp.Or(tr.set.Open(g, "main", pagedb.Options{}).ConfirmReading(ctx, reading), err)
	})
}

// begunFile is a file whose transaction is already running, and outlasts those of SQLite.
type begunFile struct{ pagesql.Direct }

func (f begunFile) Begin(bool) (uint32, error) { return f.Pages(), nil }
func (begunFile) End() error                   { return nil }

// finish ends a transaction whose last statement had a result, and confirms it.
func finish(conn *pagesql.Conn, f *pagedb.File, row string, err error) (string, error) {
	if conn.InTransaction() {
		_, _ = conn.Run("ROLLBACK") // the first error is the one that matters
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return row, cmp.Or(f.Confirm(ctx), err)
}

// judge is transact for a function that runs and confirms the transaction. sql describes it.
func (tr *sqlTrial) judge(id, sql string, run func() (row string, err error)) bool {
	tr.mu.Lock()
	latest := tr.latest
	tr.mu.Unlock()
	row, err := run()
	var position, drift int
	var seen string
	switch {
	case errors.Is(err, pagedb.ErrUnknown):
		tr.record("unknown", nil)
	case isExpected(err):
		tr.record("refused", nil)
		tr.mu.Lock()
		defer tr.mu.Unlock()
		tr.refused = append(tr.refused, id)
	case err != nil:
		tr.record("failed", fmt.Errorf("%s: %w", sql, err))
	default:
		_, err := fmt.Sscan(row, &position, &seen, &drift)
		tr.mu.Lock()
		if earlier, ok := tr.observed[seen]; err != nil || drift != 0 || position < latest || (id != "" && seen != id) || (ok && earlier != position) {
			err = fmt.Errorf("%s saw %q after position %d was acknowledged", sql, row, latest)
		}
		tr.latest, tr.observed[seen] = max(tr.latest, position), position
		tr.mu.Unlock()
		tr.record("acknowledged", err)
	}
	return err == nil
}

func (tr *sqlTrial) export(f *pagedb.File) {
	hash := sha256.New()
	b, err := f.Export(context.Background(), hash)
	if isExpected(err) {
		return
	}
	tr.record("exported", err)
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.exports[b] = [sha256.Size]byte(hash.Sum(nil))
}

// check compares what the clients were told with the final database and its history.
func (tr *sqlTrial) check(leader *replica.Group) error {
	f := pagedb.OpenCopy(leader, "main", pagedb.Options{})
	conn, err := pagesql.Open(pagesql.Direct{File: f})
	if err != nil {
		return err
	}
	defer conn.Close()
	rows, err := conn.Run("PRAGMA integrity_check; SELECT id FROM log ORDER BY position")
	order := strings.Fields(rows) // positions start at 1
	if err != nil || order[0] != "ok" || len(tr.observed) == 0 {
		return fmt.Errorf("after %v, the database has %.200q, %v", tr.outcomes, rows, err)
	}
	if len(slices.Compact(slices.Sorted(slices.Values(order)))) != len(order) {
		return errors.New("a transaction was applied twice")
	}
	for id, position := range tr.observed {
		if slices.Index(order, id) != position {
			return fmt.Errorf("transaction %s was acknowledged at position %d, but is not there", id, position)
		}
	}
	for _, id := range tr.refused {
		if slices.Contains(order, id) {
			return fmt.Errorf("transaction %s was refused, but is applied", id)
		}
	}
	for b, want := range tr.exports {
		hash := sha256.New()
		if _, err := f.ExportAt(context.Background(), hash, pagedb.Point{Bookmark: b}); err != nil || [sha256.Size]byte(hash.Sum(nil)) != want {
			return fmt.Errorf("the history does not restore version %v: %v", b, err)
		}
	}
	return tr.err
}
