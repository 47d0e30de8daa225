package hrana

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// echoConn returns the arguments of each statement as a row. Package sqldb has the tests with a database.
type echoConn struct{ open *int }

func (echoConn) Run(_ context.Context, req *sqlapi.Request) *sqlapi.Response {
	resp := &sqlapi.Response{Transaction: req.Transaction || req.Traits().Verb == "BEGIN"}
	for _, s := range req.Statements {
		rows, _ := json.Marshal([][]json.RawMessage{append(s.Params, []byte("1"))}) // the arguments are valid JSON
		resp.Results = append(resp.Results, sqlapi.Result{Columns: []string{"a"}, Rows: rows})
	}
	return resp
}

func (c echoConn) Close() { *c.open-- }

func newEchoServer() (_ *Server, open *int) {
	open = new(int)
	return &Server{MaxStreams: 2, Open: func(string) Conn { *open++; return echoConn{open} }}, open
}

// expect runs a statement, checks the code of the response, and returns the next baton.
func expect(t *testing.T, s *Server, database, baton, sql, code string) string {
	t.Helper()
	body := fmt.Sprintf(`{"baton": %q, "requests": [{"type": "execute", "stmt": {"sql": %q}}]}`, baton, sql)
	_, text := s.Serve(httptest.NewRequest("POST", "/v2/pipeline", strings.NewReader(body)), database)
	var out struct{ Baton, Code string }
	if err := json.Unmarshal(text, &out); err != nil || out.Code != code {
		t.Errorf("got %s, want the code %q", text, code)
	}
	return out.Baton
}

func TestBatonWorksOnceAndOnlyForItsDatabase(t *testing.T) {
	s, _ := newEchoServer()
	defer s.Close()
	baton := expect(t, s, "main", "", "SELECT 1", "")
	expect(t, s, "other", baton, "SELECT 1", "STREAM_EXPIRED")
	expect(t, s, "main", baton, "SELECT 1", "")
	expect(t, s, "main", baton, "SELECT 1", "STREAM_EXPIRED")
}

func TestAbandonedStreamsMakeRoomAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, open := newEchoServer()
		transaction := expect(t, s, "main", "", "BEGIN", "")
		idle := expect(t, s, "main", "", "SELECT 1", "")
		expect(t, s, "main", "", "BEGIN", "")
		expect(t, s, "main", idle, "SELECT 1", "STREAM_EXPIRED")
		expect(t, s, "main", "", "SELECT 1", "TOO_MANY_STREAMS")
		expect(t, s, "main", transaction, "SELECT 1", "")
		time.Sleep(2 * abandonedAfter)
		expect(t, s, "main", "", "SELECT 1", "")
		time.Sleep(idleTimeout)
		synctest.Wait()
		if *open != 0 {
			t.Errorf("%d connections are left", *open)
		}
	})
}

func TestRequestWithTooManyValuesIsRefused(t *testing.T) {
	s, _ := newEchoServer()
	body := `{"requests": [` + strings.Repeat("null,", maxRequestValues) + "null]}"
	if status, _ := s.Serve(httptest.NewRequest("POST", "/v2/pipeline", strings.NewReader(body)), "main"); status != 413 {
		t.Errorf("got status %d", status)
	}
}

func FuzzServe(f *testing.F) {
	f.Add(`{"requests":[{"type":"store_sql","sql_id":1,"sql":"BEGIN; SELECT 1"},{"type":"sequence","sql_id":1},{"type":"describe","sql":"a"},{"type":"close"},null]}`)
	f.Add(`{"stmt":{"sql":"a","args":[{"type":"text","value":"\\"},{"type":"blob","base64":"AA=="},{"type":"float","value":1e999}]}}`)
	f.Add(`{"batch":{"steps":[{"stmt":{"sql":"BEGIN"}},{"condition":{"type":"and","conds":[{"type":"ok","step":0},{"type":"not","cond":{"type":"is_autocommit"}}]}}]}}`)
	f.Fuzz(func(t *testing.T, body string) {
		s, open := newEchoServer()
		for _, path := range []string{"/v1/batch", "/v2/pipeline", "/v3/cursor"} {
			_, text := s.Serve(httptest.NewRequest("POST", path, strings.NewReader(body)), "main")
			for line := range bytes.SplitSeq(bytes.TrimSpace(text), []byte("\n")) {
				if !json.Valid(line) {
					t.Errorf("%s answered %q", path, text)
				}
			}
		}
		s.Close()
		if *open != 0 || s.storedBytes.Load() != 0 {
			t.Errorf("%d connections and %d bytes are left", *open, s.storedBytes.Load())
		}
	})
}
