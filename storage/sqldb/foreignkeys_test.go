package sqldb

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func TestMigrationIsRefusedOnlyForOrphansThatItAdds(t *testing.T) {
	w := newWorld(t, "fra")
	conn := w.nodes["fra"].Connect("shop", "main")
	defer conn.Close()
	for _, sql := range []string{"PRAGMA foreign_keys = 0", `CREATE TABLE users(id INTEGER PRIMARY KEY); CREATE TABLE audit(user REFERENCES users);
		CREATE TABLE bans(id); CREATE TRIGGER banned AFTER INSERT ON bans BEGIN DELETE FROM "Users" WHERE id = new.id; END;
		INSERT INTO users VALUES (1); INSERT INTO audit VALUES (1), (7)`} {
		if resp := conn.Run(t.Context(), &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: sql}}}); resp.Error != nil {
			t.Fatal(resp.Error)
		}
	}
	for i, step := range [][2]string{
		{"CREATE TABLE tags(name, user REFERENCES users)", "<nil>"},
		{"ALTER TABLE audit ADD COLUMN at", "<nil>"},
		{"INSERT INTO audit(user) VALUES (8)", "rows of audit refer to missing rows of users"},
		{"INSERT INTO bans VALUES (1); DROP TRIGGER banned", "rows of audit refer to missing rows of users"},
		{"DROP TABLE users", "rows of audit refer to missing rows of users"},
		{"CREATE TABLE copy(user REFERENCES users); INSERT INTO copy SELECT user FROM audit", "rows of copy refer"},
		{"CREATE TABLE new(user REFERENCES users); INSERT INTO new SELECT user FROM audit; DROP TABLE audit; ALTER TABLE new RENAME TO audit", "<nil>"},
		{"ALTER TABLE audit RENAME TO log", "<nil>"},
	} {
		_, err := w.nodes["fra"].Migrate(t.Context(), "shop", "main", "", []sqlapi.Migration{{Name: fmt.Sprint(i, ".sql"), SQL: step[0]}})
		if !strings.Contains(fmt.Sprint(err), step[1]) {
			t.Errorf("%s: got %v, want %s", step[0], err, step[1])
		}
	}
}
