package sql

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"math"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"
)

// The sample project sqlite.txtar in builder/project compares the dialects with the original drivers.

// script answers the calls of a driver in order, and records them.
type script struct{ answers, calls []string }

func (s *script) RoundTrip(r *http.Request) (*http.Response, error) {
	answer := `[{"name": "main", "file": "app.db"}]`
	if r.URL.Host == "main.sql.internal" {
		body, _ := io.ReadAll(r.Body)
		s.calls, answer, s.answers = append(s.calls, string(body)), s.answers[0], s.answers[1:]
	}
	if answer == "" {
		return nil, io.ErrUnexpectedEOF
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(answer))}, nil
}

func open(t *testing.T, dsn string, answers ...string) (*sql.DB, *script) {
	s, original := &script{answers: answers}, http.DefaultTransport
	http.DefaultTransport = s
	db, err := sql.Open("perigee", dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close(); http.DefaultTransport = original })
	return db, s
}

func TestStatementWithUnknownOutcomeIsNotRepeated(t *testing.T) {
	for _, answer := range []string{"", `{"error": {"message": "failover", "code": 10, "reason": "unknown_outcome"}}`} {
		db, s := open(t, "main", answer, "{}")
		if _, err := db.Exec("INSERT"); err == nil || errors.Is(err, driver.ErrBadConn) {
			t.Errorf("got %v", err)
		}
		if len(s.calls) != 2 || !strings.Contains(s.calls[1], "ROLLBACK") || db.Stats().OpenConnections != 0 {
			t.Errorf("the connection was not discarded: %q", s.calls)
		}
	}
}

func TestConnectionSendsItsTransactionAndPragmas(t *testing.T) {
	db, s := open(t, "file:app.db?_fk=off&_pragma=journal_mode(WAL)", `{"transaction": true, "pragmas": {"query_only": 1}}`, "{}")
	tx, err := db.Begin()
	if err == nil {
		err = tx.Commit()
	}
	if err != nil || !strings.Contains(s.calls[0], `"pragmas":{"foreign_keys":0}`) || !strings.Contains(s.calls[1], `"transaction":true,"pragmas":{"query_only":1}`) {
		t.Errorf("%q, %v", s.calls, err)
	}
}

func TestReadOnlyTransactionIsDeferredAndWaitsForNoWriter(t *testing.T) {
	const snapshot = `{"transaction": true, "snapshot": true}`
	db, s := open(t, "main", snapshot, snapshot, "{}")
	tx, err := db.BeginTx(t.Context(), &sql.TxOptions{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	for range cap(writerPlaces) {
		writerPlaces <- struct{}{}
		defer func() { <-writerPlaces }()
	}
	_, err = tx.Exec("SELECT 1")
	if err = errors.Join(err, tx.Commit()); err != nil || !strings.Contains(s.calls[0], `"BEGIN DEFERRED"`) {
		t.Errorf("%q, %v", s.calls, err)
	}
}

func TestValuesSurviveEncoding(t *testing.T) {
	var o options
	for _, want := range []driver.Value{nil, int64(math.MaxInt64), 2.0, 1e-300, math.Inf(1), "", "<é\x00\"", "\xff", []byte{}, []byte{0xff}} {
		raw, err := o.encode(want)
		if got, err2 := decode(raw); err != nil || err2 != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%#v became %s and %#v: %v", want, raw, got, errors.Join(err, err2))
		}
	}
}

func TestTimesSurviveEveryFormat(t *testing.T) {
	want := time.Date(2027, 1, 31, 20, 0, 5, 0, time.FixedZone("CET", 3600))
	for _, query := range []string{"", "_time_format=sqlite", "_time_format=datetime&_timezone=UTC", "_time_integer_format=unix&_inttotime=1", "_time_integer_format=unix_nano&_inttotime=true"} {
		for _, dialect := range []Dialect{Mattn, Modernc} {
			o, err := parseDSN("app.db?"+query, dialect)
			if got, _ := o.convert(o.fromTime(want), "DATETIME").(time.Time); err != nil || !got.Equal(want) {
				t.Errorf("dialect %d with %q: got %v, %v", dialect, query, got, err)
			}
		}
	}
}

func TestOnlyParametersAreRenumbered(t *testing.T) {
	const rest = ` '$1''$2' "$1" [$1] a$1 $1a $name /* $1 */ -- $1`
	if got := numberParameters("$2,$10" + rest + "\n$1"); got != "?2,?10"+rest+"\n?1" {
		t.Errorf("got %s", got)
	}
}

func TestUnsupportedDataSourcesAreRefused(t *testing.T) {
	for dsn, want := range map[string]string{
		":memory:": "in-memory", "file:a?mode=memory": "in-memory", "other.db": `set file = "other.db"`, "main?vfs=x": "option vfs",
		"main?_fk=maybe": "expected on or off", "main?_time_format=x": "unknown value", "main?_loc=Nowhere": "unknown time zone",
	} {
		db, _ := open(t, dsn)
		if err := db.Ping(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", dsn, err, want)
		}
	}
}

type hostWithoutStores struct{}

func (hostWithoutStores) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("outbound is not allowed: list the origin under outbound in perigee.toml")
}

func TestFunctionWithoutStoresIsToldToDeclareItsDatabase(t *testing.T) {
	db, _ := open(t, "app.db")
	http.DefaultTransport = hostWithoutStores{}
	declarations.Store(nil)

	const want = `sql: the function has no database "app.db": add [sql.main] with file = "app.db" to perigee.toml`
	if err := db.Ping(); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
