package tenant

import (
	"errors"
	"fmt"

	"github.com/ncruces/go-sqlite3"
)

// FindInFile is Service.Get for a catalog that has been exported to a file, as from a backup.
func FindInFile(path string, t Target) (p Place, found bool, err error) {
	c, err := sqlite3.OpenFlags(path, sqlite3.OPEN_READWRITE)
	if err != nil {
		return p, false, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := c.Exec(catalogSchema); err != nil { // a catalog is empty until its first Create
		return p, false, fmt.Errorf("read the catalog of %s: %w", t.Database, err)
	}

	query, _, err := c.Prepare(selectByKey)
	if err != nil {
		return p, false, err
	}
	defer query.Close()
	if err := query.BindText(1, t.Name); err != nil || !query.Step() {
		return p, false, errors.Join(err, query.Err())
	}

	row := make([]any, query.ColumnCount())
	if err := query.Columns(row...); err != nil {
		return p, false, err
	}
	p, err = t.placeOf(row)
	return p, p.state == stateReady, err
}
