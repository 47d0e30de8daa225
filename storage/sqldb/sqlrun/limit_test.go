package sqlrun

import (
	"encoding/json"
	"testing"
)

func TestUpdateAndDeleteHonourLimit(t *testing.T) {
	t.Parallel()
	c := newClient(t, Config{})
	c.expect(`CREATE TABLE t(n, "limit"); CREATE TABLE "w x"(a, b, v, PRIMARY KEY (b, a)) WITHOUT ROWID; CREATE TABLE hidden(rowid);
		INSERT INTO t(n) SELECT value FROM json_each('[1,2,3,4,5,6,7,8,9]'); INSERT INTO "w x" VALUES (1, 1, 0), (2, 1, 0), (1, 2, 0);
		INSERT INTO hidden VALUES (1), (1)`, `[]`)
	for _, step := range [][2]string{
		{`DELETE FROM t ORDER BY n LIMIT 2; SELECT min(n), changes() FROM t`, `[[3,2]]`},
		{"delete from main.\"t\" as x where x.n > 3 -- why\n returning n order by x.n desc limit 1 offset 1 -- end", `[[8]]`},
		{`WITH low(n) AS (SELECT n FROM t ORDER BY n LIMIT 3) UPDATE OR REPLACE t SET "limit" = n IS DISTINCT FROM 0 WHERE n IN low RETURNING n, "limit" ORDER BY n DESC LIMIT 1;`, `[[5,1]]`},
		{`UPDATE [w x] SET v = 1 ORDER BY b, a DESC LIMIT 1; SELECT a, b FROM "w x" WHERE v`, `[[2,1]]`},
		{`DELETE FROM hidden LIMIT 1; SELECT count(*) FROM hidden`, `[[1]]`},
		{`DELETE FROM t LIMIT 0; SELECT count(*) FROM t`, `[[6]]`},
		{`DELETE FROM missing LIMIT 1`, `SQLITE_ERROR: no such table: missing`},
		{`DELETE FROM t WHERE nothing_here LIMIT 1`, `SQLITE_ERROR: no such column: nothing_here`},
		{`DELETE FROM t ORDER BY n`, `SQLITE_ERROR: near "ORDER"`},
		{`DELETE FROM t LIMIT 1) OR (1`, `SQLITE_ERROR: near "LIMIT"`},
		{`UPDATE t SET n = v FROM "w x" LIMIT 1`, `SQLITE_ERROR: LIMIT is not supported in an UPDATE with FROM`},
	} {
		c.expect(step[0], step[1])
	}
	request := script("UPDATE t SET n = ? WHERE n < ? RETURNING n, ? ORDER BY n LIMIT ?")
	if err := json.Unmarshal([]byte(`[30, 5, "returned", 1]`), &request.Statements[0].Params); err != nil {
		t.Fatal(err)
	}
	c.expectCall(Call{Request: request}, `[[30,"returned"]]`)
}
