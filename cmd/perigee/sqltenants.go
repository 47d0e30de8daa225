package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// tenantsHelp ends the help text of the group.
const tenantsHelp = "A database with many = true has one database for each tenant. Commands name one as DATABASE/TENANT, such as\n" +
	"tenants/acme, and connect to a node within its jurisdiction."

// undoCreationTimeout bounds the cleanup after a failed import, which an interrupt does not end.
const undoCreationTimeout = 30 * time.Second

// databaseIn is database for a known jurisdiction, which may be "".
func (t *clusterTarget) databaseIn(ctx context.Context, p *admin.UserClient, db sqltool.Database, jurisdiction string) (sqltool.Database, error) {
	j, err := objectid.ParseJurisdiction(jurisdiction)
	if err == nil {
		p, err = t.withinJurisdiction(ctx, p, db.Function, j)
	}
	if err == nil {
		db.Client = p.Client
	}
	return db, err
}

// catalog connects to a node for a command about tenants that transfers no rows.
func (t *clusterTarget) catalog(ctx context.Context, args []string) (sqltool.Database, error) {
	p, err := t.stateManager(ctx, args[0])
	if err != nil {
		return sqltool.Database{}, err
	}
	return sqltool.Database{Client: p.Client, Function: args[0], Name: args[1]}, nil
}

func (t *clusterTarget) listTenants(cmd *cobra.Command, args []string, pages pageFlags) error {
	db, err := t.catalog(cmd.Context(), args)
	if err != nil {
		return err
	}
	all, query := admin.TenantPage{Databases: []admin.Tenant{}}, url.Values{}
	all.Next, err = pages.fetch(query, func() (int, string, error) {
		page, err := db.Tenants(cmd.Context(), query)
		all.Databases = append(all.Databases, page.Databases...)
		return len(page.Databases), page.Next, err
	})
	if err != nil {
		return err
	}

	out, unplaced := display.NewTable("DATABASE", "JURISDICTION", "NODE", "REGION", "CELL", "CREATED"), 0
	out.EmptyMessage = "no tenants"
	for _, d := range all.Databases {
		node, region, cell := "?", "?", "?"
		if d.Site != nil {
			node, region, cell = string(d.Site.Node), string(d.Site.Region), strconv.Itoa(int(d.Site.Cell))
		} else {
			unplaced++
		}
		out.AddRow(db.Name+"/"+d.Name, cmp.Or(d.Jurisdiction, "-"), node, region, cell, d.Created.Format(time.RFC3339))
	}
	if unplaced > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: no cell has answered for %s: see `perigee status`\n", display.Plural(unplaced, "database"))
	}
	return t.printPage(cmd, all, out, all.Next)
}

// listTenantMigrations is `perigee sql migrations ls` for all tenants of a declaration.
func (t *clusterTarget) listTenantMigrations(cmd *cobra.Command, db sqltool.Database) error {
	cells, err := db.MigrationProgress(cmd.Context())
	if err != nil {
		return err
	}
	t.addCauses(cmd.Context(), db, cells)
	cells = slices.DeleteFunc(cells, func(c sqlapi.CellMigrations) bool { return c.Databases == 0 && c.Error == "" })

	out := display.NewTable("CELL", "NODE", "JURISDICTION", "DATABASES", "UNCHECKED", "BEHIND", "FAILING")
	out.EmptyMessage = "no tenants"
	failures, failing, listed := display.NewTable("DATABASE", "MIGRATION", "ERROR"), 0, 0
	var incomplete error
	for _, c := range cells {
		if c.Error != "" {
			incomplete = errors.Join(incomplete, fmt.Errorf("cell %d: %s", c.Cell, c.Error))
		}
		if c.Node == "" {
			continue
		}

		out.AddRow(strconv.Itoa(int(c.Cell)), string(c.Node), cmp.Or(c.Jurisdiction, "-"),
			strconv.Itoa(c.Databases), strconv.Itoa(c.Unchecked), strconv.Itoa(c.Behind), strconv.Itoa(c.Failing))
		for _, f := range c.Failures {
			failures.AddRow(db.Name+"/"+f.Name, cmp.Or(f.Migration, "-"), cmp.Or(f.Cause, "(only a node in the jurisdiction "+c.Jurisdiction+" shows it)"))
		}
		failing += c.Failing
		listed += len(c.Failures)
	}
	if err := t.printTable(cmd, cells, out); err != nil || t.jsonOutput {
		return errors.Join(err, incomplete)
	}

	if slices.ContainsFunc(cells, func(c sqlapi.CellMigrations) bool { return c.AwaitsRollout && c.Behind > 0 }) {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: until the rollout has finished, a database is migrated only when it is used")
	}
	if failing == 0 {
		return incomplete
	}
	fmt.Fprintln(cmd.OutOrStdout())
	err = failures.Write(cmd.OutOrStdout())
	if failing > listed {
		fmt.Fprintf(cmd.OutOrStdout(), "and %d more\n", failing-listed)
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "hint: repair the rows with `perigee sql shell %s %s/TENANT`, or deploy a corrected migration\n", db.Function, db.Name)
	return errors.Join(err, incomplete)
}

// addCauses asks a node in each jurisdiction for the errors that may not leave it. If there is none, they stay empty.
func (t *clusterTarget) addCauses(ctx context.Context, db sqltool.Database, cells []sqlapi.CellMigrations) {
	for i, c := range cells {
		if len(c.Failures) == 0 || c.Failures[0].Cause != "" {
			continue
		}
		p, err := t.stateClient(ctx, db.Function)
		if err == nil {
			db, err = t.databaseIn(ctx, p, db, c.Jurisdiction)
		}
		if err != nil {
			continue
		}

		within, _ := db.MigrationProgress(ctx)
		if at := slices.IndexFunc(within, func(w sqlapi.CellMigrations) bool { return w.Cell == c.Cell && w.Node != "" }); at >= 0 {
			cells[i] = within[at]
		}
	}
}

// createFunc creates a tenant unless it exists. It returns the bookmark of a new one, and otherwise "".
type createFunc func() (bookmark string, err error)

// newTenantForImport returns the database for an import with --jurisdiction, and the function that creates it if necessary.
func (t *clusterTarget) newTenantForImport(ctx context.Context, args []string, flag string) (db sqltool.Database, create createFunc, err error) {
	if !sqltool.IsTenant(args[1]) || flag == "" {
		return db, nil, usageErrorf("--jurisdiction needs a jurisdiction or none, and the database of a tenant, such as tenants/acme")
	}
	j := objectid.Anywhere
	if flag != "none" {
		if j, err = parseJurisdictionFlag(flag); err != nil {
			return db, nil, err
		}
	}

	p, err := t.stateClient(ctx, args[0])
	if err != nil {
		return db, nil, err
	}
	db = sqltool.Database{Client: p.Client, Function: args[0], Name: args[1]}
	if existing, err := db.Tenant(ctx); err == nil && existing.Jurisdiction != j.String() { // Create reports any other obstacle
		return db, nil, fmt.Errorf("%s exists with the jurisdiction %s: to change that, export it, erase it with `perigee sql drop %s %s`, and import it",
			db, cmp.Or(existing.Jurisdiction, "none"), db.Function, db.Name)
	}

	db, err = t.databaseIn(ctx, p, db, j.String())
	return db, func() (string, error) { return db.CreateUndoably(ctx, j.String()) }, err
}

// undoCreation erases the new tenant of a failed import if it is still at a bookmark, and says what has become of it. It has its
// own connection, because the import's may have failed or been interrupted.
func (t *clusterTarget) undoCreation(ctx context.Context, db sqltool.Database, bookmark string) string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoCreationTimeout)
	defer cancel()
	db, err := t.database(ctx, db.Function, db.Name)
	if err == nil {
		err = db.EraseIfAt(ctx, bookmark)
	}
	if err != nil {
		return fmt.Sprintf("the new tenant may still exist (%v): import it again, or drop it", err)
	}
	return "the new tenant was erased again"
}

// newSQLDrop is newDrop, which also erases a tenant.
func newSQLDrop(t *clusterTarget) *cobra.Command {
	c := newDrop(t, perigee.KindSQL, "DATABASE")
	c.Aliases = append([]string{"rm"}, commandAliases["rm"]...)
	c.Short += ", or erase a tenant"
	c.Long += "\n\nWith DATABASE/TENANT, drop erases that tenant's database and its history at any time. It waits until no\n" +
		"node has the data, and says which backups still have it. If a node still has it, the exit status is 1."
	c.Example += "\n  perigee sql drop sites tenants/acme"

	drop := c.RunE
	check := c.Flags().Bool("check", false, "only finish interrupted erasures, and say who may still have a tenant that was erased")
	c.RunE = func(cmd *cobra.Command, args []string) error {
		if sqltool.IsTenant(args[1]) {
			return t.eraseTenant(cmd, args, *check)
		}
		if err := rejectFlags(cmd, "is for the database of a tenant", "check"); err != nil {
			return err
		}
		return drop(cmd, args)
	}
	return c
}

func (t *clusterTarget) eraseTenant(cmd *cobra.Command, args []string, onlyCheck bool) error {
	db, err := t.catalog(cmd.Context(), args)
	if err != nil {
		return err
	}
	request, text := db.Erasure, fmt.Sprintf("%s does not exist; this report covers all erased tenants of %s\n", db, db.Function)
	if !onlyCheck {
		// A mistyped name gets no question. --check finishes an erasure that was interrupted.
		if _, err := db.Tenant(cmd.Context()); err != nil {
			return err
		}
		if err := confirmOutage(cmd, fmt.Sprintf("erasing %s deletes its rows and its history, and cannot be undone", db)); err != nil {
			return err
		}
		request, text = db.Erase, fmt.Sprintf("erased %s\n", db)
	}

	show := display.NewProgress(cmd.ErrOrStderr())
	show.ShowPending("waiting for the nodes")
	report, err := request(cmd.Context())
	show.ClearPending()
	if err != nil {
		return err
	}

	nodes, backups := report.Pending, report.DescribeBackups()
	if len(nodes) == 0 {
		nodes = []string{"no node has its data"}
	}
	if len(backups) == 0 {
		backups = []string{"the cluster knows of no backup that has it"}
	}
	for _, line := range slices.Concat(nodes, backups) {
		text += line + "\n"
	}
	if err := t.printResult(cmd, report, "%s", text); err != nil || len(report.Pending) == 0 {
		return err
	}
	return fmt.Errorf("some nodes may still have its data: check again with `perigee sql drop %s %s --check`", db.Function, db.Name)
}
