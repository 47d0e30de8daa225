package survive

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	storesManifest = "[sql.main]\n[blob.files]\n"
	// Each transaction writes all three tables, so a part of one would show in their counts.
	ledgerSchema = `CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, body TEXT, token UNIQUE DEFAULT (randomblob(8)));
		CREATE TABLE IF NOT EXISTS payments (id INTEGER PRIMARY KEY REFERENCES orders);
		CREATE TABLE IF NOT EXISTS total AS SELECT 0 AS count;
		CREATE TRIGGER IF NOT EXISTS counted AFTER INSERT ON payments BEGIN UPDATE total SET count = count + 1; END`
)

func blobURL(key string) string {
	return "http://perigee/v1/blob/" + ledgerFunction + "/files?uri=/" + key
}

func sqlRequest(statements ...string) (r sqlapi.Request) {
	for _, sql := range statements {
		r.Statements = append(r.Statements, sqlapi.Statement{SQL: sql})
	}
	return r
}

// runSQL sends requests on one connection, and returns the rows of the last statement.
func runSQL(ctx context.Context, m *nodeProcess, requests ...sqlapi.Request) ([][]any, error) {
	var body bytes.Buffer
	for _, r := range requests {
		_ = json.NewEncoder(&body).Encode(r) // only strings
	}
	_, responses, err := exchange(ctx, m.adminTransport(), http.MethodPost, "http://perigee/v1/sql/"+ledgerFunction+"/main/run", nil, body.Bytes())
	if err != nil {
		return nil, err
	}
	var response sqlapi.Response
	in := json.NewDecoder(bytes.NewReader(responses))
	for range requests {
		response = sqlapi.Response{}
		if err := in.Decode(&response); err != nil {
			return nil, err
		}
		if response.Error != nil {
			return nil, response.Error
		}
	}
	return response.Results[len(response.Results)-1].Values()
}

// commit alternates between a batch and an interactive transaction.
func (w stateWrite) commit(ctx context.Context, m *nodeProcess) error {
	order, payment := fmt.Sprintf("INSERT INTO orders (id, body) VALUES (%d, '%s')", w.number, w.body()), "INSERT INTO payments VALUES ("+w.id()+")"
	requests := []sqlapi.Request{sqlRequest(order, payment)}
	requests[0].Atomic = true
	if w.number%4 < 2 {
		requests = []sqlapi.Request{sqlRequest("BEGIN", order), sqlRequest(payment, "COMMIT")}
		requests[1].Transaction = true
	}
	_, err := runSQL(ctx, m, requests...)
	return err
}

func (w stateWrite) isCommitted(ctx context.Context, m *nodeProcess) (bool, error) {
	rows, err := runSQL(ctx, m, sqlRequest("SELECT body FROM orders JOIN payments USING (id) WHERE id = "+w.id()))
	return len(rows) == 1 && rows[0][0] == string(w.body()), err
}

// checkDatabase returns an error if the database is corrupt, or has a part of a transaction.
func checkDatabase(ctx context.Context, m *nodeProcess) error {
	var rows [][]any
	if err := retry(ctx, func() (err error) {
		rows, err = runSQL(ctx, m, sqlRequest("SELECT count - (SELECT count(*) FROM orders), count - (SELECT count(*) FROM payments) FROM total"))
		return err
	}); err != nil {
		return err
	}
	integrity, err := runSQL(ctx, m, sqlRequest("PRAGMA integrity_check"))
	if got := slices.Concat(append(rows, integrity...)...); err == nil && !slices.Equal(got, []any{int64(0), int64(0), "ok"}) {
		return fmt.Errorf("the database is inconsistent: %v", got)
	}
	return err
}
