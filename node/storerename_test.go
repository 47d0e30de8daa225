package node_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func (s *storesFixture) awaitRemovedStores(want int) {
	s.Helper()
	eventually(s.T, time.Minute, "status lists the removed stores", func() error {
		h, err := s.db.Client.Health(s.Context())
		if removed := slices.DeleteFunc(h.Problems, func(p admin.Problem) bool { return p.Kind != admin.ProblemStateRemoved }); len(removed) != want {
			return fmt.Errorf("%+v, %v", removed, err)
		}
		return err
	})
}

func TestStoresAreRenamedWithTheirData(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	ctx, s := t.Context(), newStoresFixture(t, f, "shop", perigee.Environment{})

	t.Log("status lists the stores that a careless rename leaves behind")
	s.function.SQL, s.function.Blobs, s.db.Name = map[string]perigee.Database{"orders": {}}, nil, "orders"
	deploy(t, f, s.function)
	s.awaitRemovedStores(2)
	s.awaitQuery("CREATE TABLE IF NOT EXISTS stray (v)", "[]")

	t.Log("stored_as brings them back, and the stray database can be deleted")
	const history = perigee.Duration(90 * 24 * time.Hour)
	s.function.SQL = map[string]perigee.Database{"orders": {StoredAs: "main", History: history}}
	s.function.Blobs = map[string]perigee.BlobStore{"uploads": {StoredAs: "files"}}
	deploy(t, f, s.function)
	s.awaitListed("sql:main home fra-1 8192", "sql:orders removed fra-1 8192", "blob:files home fra-1 5")
	noError(t, s.db.Delete(ctx))
	s.awaitRemovedStores(0)
	s.awaitQuery("SELECT v FROM t", "[[first]]")

	t.Log("a migration keeps an undo point")
	report, err := s.db.Migrate(ctx, []sqlapi.Migration{{Name: "1.sql", SQL: "DROP TABLE t"}})
	noError(t, err)
	eventually(t, time.Minute, "the history has its limit", func() error {
		if h, err := s.db.History(ctx); h.MaxAge != history || len(h.UndoPoints) != 1 || h.UndoPoints[0].Bookmark != report.Before {
			return fmt.Errorf("%+v, %v", h, err)
		}
		return nil
	})

	t.Log("a rollback can be declined")
	declined := errors.New("declined")
	if _, err := f.Operator().Rollback(ctx, "shop", admin.DeployOptions{Confirm: func(*perigee.Manifest) error { return declined }}); !errors.Is(err, declined) {
		t.Errorf("rollback: %v", err)
	}

	t.Log("two stores cannot have the same data")
	s.function.SQL = map[string]perigee.Database{"orders": {StoredAs: "main"}, "main": {}}
	if _, _, err := deployAs(ctx, f.Operator(), s.function); !strings.Contains(fmt.Sprint(err), "sql.orders.stored_as") {
		t.Errorf("deploy: %v", err)
	}

	t.Log("a removed function has only the stored name, and the error says where to find it")
	_, err = f.Operator().Remove(ctx, "shop")
	noError(t, err)
	eventually(t, time.Minute, "the new name is unknown", func() error {
		if _, err := s.db.Bookmark(ctx, ""); !strings.Contains(fmt.Sprint(err), "`perigee sql ls` shows") {
			return fmt.Errorf("bookmark: %v", err)
		}
		return nil
	})
}
