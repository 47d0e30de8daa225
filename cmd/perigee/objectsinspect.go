package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// selectedObject is the object that a command's first three arguments name.
type selectedObject struct {
	cmd             *cobra.Command
	client          *admin.UserClient
	function, class string
	query           url.Values
}

// objectCommand completes a command whose arguments begin with FUNCTION CLASS OBJECT. run receives the others.
func (t *clusterTarget) objectCommand(c *cobra.Command, run func(o selectedObject, rest []string) error) *cobra.Command {
	c.Long += "\n\nOBJECT is an ID, or the name that the program gives to getByName or idFromName."
	jurisdiction := c.Flags().String("jurisdiction", "", "the `NAME` of the jurisdiction in which the program looks up the object's name, such as eu")
	c.RunE = func(cmd *cobra.Command, args []string) error {
		j, err := parseJurisdictionFlag(*jurisdiction)
		if err != nil {
			return err
		}
		id, _ := objectid.Decode(args[2]) // a name gives the zero ID, which has no jurisdiction
		p, err := t.stateClient(cmd.Context(), args[0])
		if err == nil {
			p, err = t.withinJurisdiction(cmd.Context(), p, args[0], cmp.Or(j, id.ApparentJurisdiction()))
		}
		if err != nil {
			return err
		}
		return run(selectedObject{cmd, p, args[0], args[1], url.Values{"object": {args[2]}, "jurisdiction": {j.String()}}}, args[3:])
	}
	return c
}

func (o selectedObject) call(method, operation string, body io.Reader, out any) error {
	return objectsJSON(o.cmd.Context(), o.client, method, []string{o.function, o.class, operation}, o.query, body, out)
}

func newObjectsShow(t *clusterTarget) *cobra.Command {
	return t.objectCommand(&cobra.Command{
		Use:     "show FUNCTION CLASS OBJECT",
		Short:   "Show an object's location, state, storage and alarm",
		Long:    "Show does not wake the object.",
		Example: "  perigee objects show chat Room lobby",
	}, func(o selectedObject, _ []string) error {
		var d admin.ObjectDetails
		if err := o.call(http.MethodGet, "info", nil, &d); err != nil {
			return err
		}
		activity, tables, modified := formatObjectState(d.Object), "-", "-"
		if d.Awake {
			activity += fmt.Sprintf(", with %s of memory and %s in progress", display.Size(perigee.Bytes(d.MemoryBytes)), display.Plural(d.Calls, "call"))
		}
		if len(d.Tables) > 0 {
			tables = printableText(strings.Join(d.Tables, ", "))
		}
		if !d.Modified.IsZero() {
			modified = d.Modified.UTC().Format(time.RFC3339)
		}
		return t.printResult(o.cmd, d, "id:        %s\nname:      %s\nnode:      %s\nreason:    %s\nstate:     %s\nsockets:   %d\nalarm:     %s\nsize:      %s\nmodified:  %s\nkeys:      %d\ntables:    %s\n",
			d.ID, formatObjectName(d.Object), formatSite(d.ObjectSite), formatPlacementReason(d.ObjectLocation),
			activity, d.Sockets, formatAlarm(d.Object), display.Size(perigee.Bytes(d.Bytes)), modified, d.Keys, tables)
	})
}

// printableText quotes text that would break a table or control the terminal.
func printableText(text string) string {
	if strings.ContainsFunc(text, unicode.IsControl) || terminalControls.MatchString(text) {
		return strconv.Quote(text)
	}
	return text
}

func newObjectsKeys(t *clusterTarget) *cobra.Command {
	var pages pageFlags
	c := t.objectCommand(&cobra.Command{
		Use:   "keys FUNCTION CLASS OBJECT [PREFIX]",
		Short: "List an object's keys with their values",
		Long: "Values are shown as JSON, and cut off after 4 KiB. Types that JSON lacks, such as Map and Date, appear as\n" +
			"arrays that begin with the type's name.",
		Example: "  perigee objects keys shop Cart anna\n  perigee objects keys shop Cart anna item: --json",
	}, func(o selectedObject, prefix []string) (err error) {
		all := admin.ObjectKeyPage{Keys: []admin.ObjectKey{}}
		o.query["prefix"] = prefix
		if all.Next, err = pages.fetch(o.query, func() (int, string, error) {
			var page admin.ObjectKeyPage
			err := o.call(http.MethodGet, "keys", nil, &page)
			all.Keys = append(all.Keys, page.Keys...)
			return len(page.Keys), page.Next, err
		}); err != nil {
			return err
		}
		out := display.NewTable("KEY", "SIZE", "VALUE")
		out.EmptyMessage = "no matching keys"
		for _, k := range all.Keys {
			out.AddRow(strconv.Quote(k.Key), display.Size(perigee.Bytes(k.Bytes)), printableText(k.Value))
		}
		return t.printPage(o.cmd, all, out, all.Next)
	})
	pages.register(c, "KEY")
	return c
}

func newObjectsSQL(t *clusterTarget) *cobra.Command {
	return t.objectCommand(&cobra.Command{
		Use:   "sql FUNCTION CLASS OBJECT SQL",
		Short: "Run a read-only query on an object's database",
		Long: "The query sees the committed data, and does not hold the object up. Statements that write are refused. The\n" +
			"output is that of `perigee sql exec`.",
		Example: "  perigee objects sql chat Room lobby 'SELECT * FROM messages ORDER BY number DESC LIMIT 10'",
	}, func(o selectedObject, sql []string) error {
		if err := o.call(http.MethodGet, "info", nil, new(any)); err != nil { // no SQL is sent to a node that may not handle it
			return err
		}
		var response sqlapi.Response
		if err := o.call(http.MethodPost, "query", strings.NewReader(sql[0]), &response.Results); err != nil {
			return err
		}
		for i := 0; t.jsonOutput && i < len(response.Results); i++ {
			if err := rowsAsObjects(&response.Results[i]); err != nil {
				return err
			}
		}
		return t.sqlOutput(o.cmd, false).Print(&response)
	})
}

// rowsAsObjects converts each row from an array to an object, and keeps the order of the columns.
func rowsAsObjects(r *sqlapi.Result) error {
	if len(r.Rows) == 0 {
		return nil
	}
	var rows [][]json.RawMessage
	if err := json.Unmarshal(r.Rows, &rows); err != nil {
		return err
	}
	objects := make([][]byte, len(rows))
	for i, row := range rows {
		if len(row) != len(r.Columns) {
			return fmt.Errorf("a row has %d values for %d columns", len(row), len(r.Columns))
		}
		fields := make([][]byte, len(row))
		for j, value := range row {
			name, _ := json.Marshal(r.Columns[j]) // a string always encodes
			fields[j] = fmt.Appendf(nil, "%s:%s", name, value)
		}
		objects[i] = fmt.Appendf(nil, "{%s}", bytes.Join(fields, []byte(",")))
	}
	r.Rows = fmt.Appendf(nil, "[%s]", bytes.Join(objects, []byte(",")))
	return nil
}

func newObjectsExport(t *clusterTarget) *cobra.Command {
	return t.objectCommand(&cobra.Command{
		Use:     "export FUNCTION CLASS OBJECT FILE",
		Short:   "Save an object's storage as a SQLite file",
		Long:    "The file must not exist. `perigee state export` saves all objects of a namespace.",
		Example: "  perigee objects export chat Room lobby lobby.sqlite3",
	}, func(o selectedObject, file []string) error {
		if exists(file[0]) {
			return fmt.Errorf("%s already exists: choose another name", file[0])
		}
		body, err := o.client.Objects(o.cmd.Context(), http.MethodGet, []string{o.function, o.class, "export"}, o.query, nil)
		if err != nil {
			return err
		}
		defer body.Close()
		if err := saveDownload(file[0], body); err != nil {
			return fmt.Errorf("export to %s: %w", file[0], err)
		}
		return t.printResult(o.cmd, map[string]string{"file": file[0]}, "wrote %s\n", file[0])
	})
}

func newObjectsRm(t *clusterTarget) *cobra.Command {
	return t.objectCommand(&cobra.Command{
		Use:   "rm FUNCTION CLASS OBJECT",
		Short: "Delete an object's storage and alarm",
		Long: "Rm also ends the object's instance and closes its WebSockets. The next call starts it with empty storage.\n" +
			"This cannot be undone. On a terminal, rm asks for confirmation.",
		Example: "  perigee objects rm chat Room lobby",
	}, func(o selectedObject, _ []string) error {
		var d admin.ObjectDetails
		if err := o.call(http.MethodGet, "info", nil, &d); err != nil {
			return err
		}
		what := fmt.Sprintf("%s %q of %s", o.class, o.query.Get("object"), o.function)
		if err := confirmOutage(o.cmd, fmt.Sprintf("deleting %s (%s) cannot be undone", what, display.Size(perigee.Bytes(d.Bytes)))); err != nil {
			return err
		}
		if err := o.call(http.MethodPost, "delete", nil, new(any)); err != nil {
			return err
		}
		return t.printResult(o.cmd, map[string]string{"id": d.ID}, "deleted %s\n", what)
	})
}
