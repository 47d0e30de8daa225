package sqltool

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// Output prints the results of statements.
type Output struct {
	Stdout, Stderr io.Writer
	JSON           bool // one line for each statement, whose rows are objects
	Counts         bool // report the number of changed rows on Stderr
}

// Print prints the results of a request whose field Objects was o.JSON. The response may be nil.
func (o Output) Print(response *sqlapi.Response) error {
	if response == nil {
		return nil
	}
	for _, result := range response.Results {
		print := o.printTable
		if o.JSON {
			print = o.printJSON
		}
		if err := print(result); err != nil {
			return err
		}
	}
	return nil
}

func (o Output) printJSON(result sqlapi.Result) error {
	if len(result.Rows) == 0 {
		result.Rows = json.RawMessage("[]")
	}
	out := json.NewEncoder(o.Stdout)
	out.SetEscapeHTML(false)
	return out.Encode(struct {
		Columns   []string        `json:"columns"`
		Rows      json.RawMessage `json:"rows"`
		Changes   int64           `json:"changes"`
		LastRowID int64           `json:"last_row_id"`
	}{append([]string{}, result.Columns...), result.Rows, result.Changes, result.LastRowID})
}

func (o Output) printTable(result sqlapi.Result) error {
	if len(result.Columns) == 0 {
		if o.Counts && result.Changes > 0 {
			fmt.Fprintln(o.Stderr, display.Plural(int(result.Changes), "row"), "changed")
		}
		return nil
	}
	rows, err := result.Values()
	if err != nil {
		return err
	}
	table := display.NewTable(cells(result.Columns)...)
	for _, row := range rows {
		table.AddRow(cells(row)...)
	}
	return table.Write(o.Stdout)
}

// cells quotes text that would break the table or control the terminal.
func cells[T any](values []T) (list []string) {
	for _, v := range values {
		text, isText := any(v).(string)
		if !isText {
			text = literal(v)
		} else if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			text = strconv.Quote(text)
		}
		list = append(list, text)
	}
	return list
}
