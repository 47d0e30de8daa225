package sqldb

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// A database records only the names of its migrations. So if a revision edits or removes one, the tenants that have applied it keep
// its effects, while new and failing tenants get the revision's files. That is safe if both ways end with the same schema, as when
// a correction repairs rows first, or a further migration brings the two together.

// ErrSplitsSchemas means that a revision would leave its tenants with different schemas.
var ErrSplitsSchemas = errors.New("tenants would have different schemas")

// CheckFollows returns ErrSplitsSchemas if the tenants that have the migrations of an earlier revision would end with another schema
// than new ones.
func (t *Tenants) CheckFollows(ctx context.Context, earlier *Tenants) error {
	was, err := earlier.loadMigrations(ctx)
	if err != nil {
		return err
	}
	is, err := t.loadMigrations(ctx)
	if err != nil {
		return err
	}
	changed := was.changedIn(is)
	if len(changed) == 0 {
		return nil
	}

	difference, err := t.compareUpgrade(ctx, was, is)
	if err != nil {
		return err
	}
	if difference == "" {
		if difference, err = t.comparePartialUpgrades(ctx, earlier, was, is); err != nil || difference == "" {
			return err
		}
	} else if applied, err := earlier.mayHaveApplied(ctx, changed, ""); err != nil || !applied {
		return err
	}
	return fmt.Errorf("%w: this deploy edits or removes %s of revision %s, and a tenant skips what it has applied, so %s: "+
		"undo that change, or add a migration that gives all tenants the same schema", ErrSplitsSchemas, strings.Join(changed, ", "), earlier.revision.ID, difference)
}

// changedIn returns the names of the migrations that next has edited or removed, apart from their formatting.
func (b bundledMigrations) changedIn(next *bundledMigrations) (names []string) {
	if b.schema != nil && !bytes.Equal(b.schema, next.schema) {
		names = append(names, sqlapi.SchemaFile)
	}
	for _, m := range b.files {
		isSame := func(n sqlapi.Migration) bool {
			return n == m || (n.Name == m.Name && sqlapi.Normalize(n.SQL) == sqlapi.Normalize(m.SQL))
		}
		if !slices.ContainsFunc(next.files, isSame) {
			names = append(names, m.Name)
		}
	}
	return names
}

// compareUpgrade describes how a database that has had earlier migrations ends up unlike a new one. It returns "" if they are alike.
func (t *Tenants) compareUpgrade(ctx context.Context, was, is *bundledMigrations) (difference string, _ error) {
	want, err := t.resultingSchema(ctx, *is)
	if err != nil {
		return "", err
	}

	upgrade := bundledMigrations{files: slices.Clone(was.files), schema: was.schema}
	for _, m := range is.files {
		if !slices.ContainsFunc(was.files, func(applied sqlapi.Migration) bool { return applied.Name == m.Name }) {
			upgrade.files = append(upgrade.files, m)
		}
	}
	got, err := t.resultingSchema(ctx, upgrade)
	if e, ok := errors.AsType[*sqlapi.Error](err); ok && e.Reason != "" { // the migrations are not at fault
		return "", err
	} else if err != nil {
		return fmt.Sprintf("its next migration would fail (%v)", err), nil
	}

	for _, name := range slices.Concat(slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got))) {
		if got[name] != want[name] {
			return "it would differ from a new one in the " + name, nil
		}
	}
	return "", nil
}

// comparePartialUpgrades is compareUpgrade for the tenants that have only some of the changed migrations, as after a failure.
// They would never get a statement that has moved into an earlier file.
func (t *Tenants) comparePartialUpgrades(ctx context.Context, earlier *Tenants, was, is *bundledMigrations) (difference string, _ error) {
	changed := was.changedIn(is)
	if len(changed) < 2 {
		return "", nil
	}
	if behind, err := earlier.mayHaveApplied(ctx, changed, changed[len(changed)-1]); err != nil || !behind {
		return "", err
	}

	for i, m := range was.files {
		if !slices.Contains(changed[1:], m.Name) {
			continue
		}
		difference, err := t.compareUpgrade(ctx, &bundledMigrations{files: was.files[:i], schema: was.schema}, is)
		if err != nil {
			return "", err
		}
		if difference != "" {
			return "if it still lacks " + m.Name + ", " + difference, nil
		}
	}
	return "", nil
}

// resultingSchema returns the schema that migrations give an empty database. See migrator.definitions.
func (t *Tenants) resultingSchema(ctx context.Context, all bundledMigrations) (map[string]string, error) {
	var m *migrator
	_, err := all.apply(t.name, func() *migrator {
		m = t.service.newMigrator(ctx, t.set.Function, t.set.Database, t.declared.MigrationsTable)
		m.rollsBack = true
		return m
	})
	return m.tried, err
}

// definitions returns the normalized SQL of each part of the schema that migrations have made, by a key such as "table notes".
func (m *migrator) definitions() (map[string]string, error) {
	rows, err := m.query("SELECT type || ' ' || lower(name), sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND tbl_name NOT IN (?, ?)", tenant.CatalogTable, m.table)
	definitions := map[string]string{}
	for _, row := range rows {
		definitions[fmt.Sprint(row[0])] = sqlapi.Normalize(fmt.Sprint(row[1]))
	}
	return definitions, err
}

// mayHaveApplied reports whether a tenant has one of some migrations but lacks another, which may be "". It asks one page of tenants,
// and assumes so if there are more.
func (t *Tenants) mayHaveApplied(ctx context.Context, names []string, lacking string) (bool, error) {
	page, err := t.service.tenants.List(ctx, t.set, "", tenant.DefaultPageSize)
	if err != nil || page.Next != "" {
		return true, err
	}

	for _, d := range page.Databases {
		m := t.newMigrator(ctx, t.Target(d.Name, ""))
		applied, err := m.applied()
		m.conn.Close()
		if err != nil {
			return true, fmt.Errorf("find out whether a tenant has applied %s: %w", strings.Join(names, ", "), err)
		}
		hasOne := slices.ContainsFunc(applied, func(a sqlapi.AppliedMigration) bool { return slices.Contains(names, a.Name) })
		if hasOne && !slices.ContainsFunc(applied, func(a sqlapi.AppliedMigration) bool { return a.Name == lacking }) {
			return true, nil
		}
	}
	return false, nil
}
