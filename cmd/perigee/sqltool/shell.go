package sqltool

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const shellHelp = `End each statement with a semicolon. BEGIN blocks all other writers until COMMIT or ROLLBACK.
.tables [PATTERN]   list tables and views
.schema [PATTERN]   print the CREATE statements of tables, with their indexes and triggers
.bookmark           print the current position, for perigee sql restore
.help               print this text
.quit               leave the shell; so do Ctrl-D and Ctrl-C
`

// A script is sent in batches of this size, to save round trips.
const (
	batchStatements = 200
	batchBytes      = 256 << 10
)

var errQuit = errors.New("quit")

// Shell runs statements and dot commands on one connection.
type Shell struct {
	Conn   *Conn
	Output Output

	split   splitter
	pending []statement // complete, but not sent yet
	size    int         // bytes in pending
}

// RunScript runs all of its input, and stops at the first error.
func (s *Shell) RunScript(ctx context.Context, script io.Reader) error {
	in := bufio.NewReaderSize(strict.NewTextReader(script), batchBytes)
	var err error
	for err == nil {
		line, end := readScriptLine(in)
		if end != nil && end != io.EOF {
			return end
		}
		err = s.feed(ctx, line)
		if end != nil {
			s.pending = append(s.pending, s.split.flush()...)
		}
		if err == nil && (in.Buffered() == 0 || len(s.pending) >= batchStatements || s.size >= batchBytes) { // a writer may wait for the results
			err = s.send(ctx)
		}
		if err == nil && end != nil {
			err = errQuit
		}
	}
	switch {
	case err == errQuit && s.Conn.InTransaction:
		return errors.New("the input ended inside a transaction, which was rolled back")
	case err == errQuit:
		return nil
	case s.Conn.InTransaction:
		return fmt.Errorf("%w; the open transaction was rolled back", err)
	}
	return err
}

// RunTerminal prompts for input until the user leaves. It reports errors and continues.
func (s *Shell) RunTerminal(ctx context.Context, in *os.File) error {
	if _, err := s.Conn.Query(ctx, "SELECT 1"); err != nil {
		return err
	}
	fmt.Fprintf(s.Output.Stderr, "connected to %s; .help lists the commands\n", s.Conn.Database)
	editor := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{in, s.Output.Stderr}, "")
	for ctx.Err() == nil {
		editor.SetPrompt(s.prompt())
		line, err := readLine(ctx, in, editor)
		if err == nil {
			if err = s.feed(ctx, line+"\n"); err == nil {
				err = s.send(ctx)
			}
		} else if err != io.EOF {
			return err
		}
		if err == io.EOF || err == errQuit {
			if s.Conn.InTransaction {
				fmt.Fprintln(s.Output.Stderr, "\nthe open transaction was rolled back")
			}
			return nil
		}
		if failed, ok := errors.AsType[*sqlapi.Error](err); ok {
			err = failed // without the line number
		}
		if err != nil && ctx.Err() == nil {
			fmt.Fprintln(s.Output.Stderr, "error:", err)
		}
	}
	return ctx.Err()
}

func (s *Shell) prompt() string {
	switch {
	case !s.split.idle():
		return strings.Repeat(" ", max(0, len(s.Conn.Name)-3)) + "...> "
	case s.Conn.InTransaction:
		return s.Conn.Name + "*> "
	}
	return s.Conn.Name + "> "
}

// readLine puts the terminal into raw mode only while it waits, so that Ctrl-C interrupts a running statement.
func readLine(ctx context.Context, in *os.File, editor *term.Terminal) (string, error) {
	before, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return "", err
	}
	defer term.Restore(int(in.Fd()), before)
	if width, height, err := term.GetSize(int(in.Fd())); err == nil && width > 0 {
		_ = editor.SetSize(width, height) // fails only if the terminal does, which ReadLine reports
	}
	var line string
	read := make(chan error, 1)
	go func() {
		var err error
		line, err = editor.ReadLine()
		read <- err
	}()
	select {
	case err := <-read:
		return line, err
	case <-ctx.Done(): // a read from the terminal cannot be interrupted
		return "", ctx.Err()
	}
}

func (s *Shell) feed(ctx context.Context, line string) error {
	if !s.split.idle() || !strings.HasPrefix(strings.TrimSpace(line), ".") {
		s.pending, s.size = append(s.pending, s.split.feed(line)...), s.size+len(line)
		return nil
	}
	s.split.feed("\n") // counts the line
	if err := s.send(ctx); err != nil {
		return err
	}
	return s.runCommand(ctx, strings.Fields(strings.TrimSuffix(strings.TrimSpace(line), ";")))
}

func (s *Shell) send(ctx context.Context) error {
	batch := s.pending
	s.pending, s.size = nil, 0
	if len(batch) == 0 {
		return nil
	}
	request := sqlapi.Request{Objects: s.Output.JSON}
	for _, one := range batch {
		request.Statements = append(request.Statements, sqlapi.Statement{SQL: one.sql})
	}
	response, err := s.Conn.Run(ctx, request)
	if err != nil {
		failed := 0
		if response != nil {
			failed = min(max(response.Error.Statement, 0), len(batch)-1)
		}
		err = fmt.Errorf("line %d: %w", batch[failed].line, err)
	}
	return errors.Join(s.Output.Print(response), err)
}

func (s *Shell) runCommand(ctx context.Context, words []string) error {
	pattern := literal("%")
	if len(words) > 1 {
		pattern = literal(strings.Trim(words[1], `"'`))
	}
	const listed = ` FROM sqlite_schema WHERE name NOT LIKE 'sqlite\_%' ESCAPE '\' AND tbl_name LIKE `
	switch words[0] {
	case ".tables":
		return s.printColumn(ctx, "SELECT name"+listed+pattern+" AND type IN ('table', 'view') ORDER BY name")
	case ".schema":
		return s.printColumn(ctx, "SELECT sql || ';' AS sql"+listed+pattern+" AND sql IS NOT NULL ORDER BY rowid")
	case ".bookmark":
		bookmark, err := s.Conn.Bookmark(ctx, "")
		if err != nil {
			return err
		}
		return s.printColumn(ctx, "SELECT "+literal(bookmark)+" AS bookmark")
	case ".help":
		_, err := fmt.Fprint(s.Output.Stderr, shellHelp)
		return err
	case ".quit", ".exit":
		return errQuit
	}
	return fmt.Errorf("unknown command %.40q: .help lists the commands", words[0])
}

// printColumn prints the only column of a query as plain lines.
func (s *Shell) printColumn(ctx context.Context, sql string) error {
	if s.Output.JSON {
		s.pending = []statement{{sql, s.split.lines}}
		return s.send(ctx)
	}
	rows, err := s.Conn.Query(ctx, sql)
	for _, row := range rows {
		if _, err := fmt.Fprintln(s.Output.Stdout, row[0]); err != nil {
			return err
		}
	}
	return err
}
