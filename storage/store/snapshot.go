package store

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// A snapshot is a stream of rows rather than a copy of the file, so it carries neither free pages nor corruption. Each
// row is the number of its table (from 1) followed by its columns. A column is a SQLite type code and then a varint, or
// a length and bytes. A zero byte ends the stream.

// table is a replicated table. Its number is part of the snapshot format.
type table struct {
	number  byte
	name    string
	columns int
}

// baseTables lists the tables that every database has, except for the log.
var baseTables = []table{{1, "meta", 2}, {2, "requests", 2}, {3, "buckets", 13}, {4, "counts", 3}, {5, "entries", 10}}

// tablesOf returns the replicated tables of a database that uses some extensions.
func tablesOf(set Extension) []table {
	tables := slices.Clone(baseTables)
	for _, e := range extensions {
		if l := e.layout(); set&l.bit != 0 {
			tables = append(tables, l.tables...)
		}
	}
	return tables
}

const (
	maxColumnBytes = MaxCommandBytes
	// loadBatchBytes bounds one transaction of a bulk load, and thereby the write-ahead log.
	loadBatchBytes = 32 << 20
)

// WriteSnapshot writes the contents of the database, except for the log.
func (tx *Tx) WriteSnapshot(w io.Writer) error { return tx.writeRows(w, nil) }

// Digest returns a hash of the contents of the database, except for the log and the named Meta records. Replicas that
// have applied the same Commands have the same digest.
func (tx *Tx) Digest(exceptMeta ...string) (sum [sha256.Size]byte, err error) {
	hash := sha256.New()
	err = tx.writeRows(hash, exceptMeta)
	return [sha256.Size]byte(hash.Sum(nil)), err
}

func (tx *Tx) writeRows(w io.Writer, exceptMeta []string) error {
	out := bufio.NewWriterSize(w, 64<<10)
	var buf []byte
	for _, table := range tablesOf(tx.Settings().Uses) {
		for row := range tx.query("SELECT * FROM " + table.name) {
			if table.name == "meta" && (row.ColumnText(0) == stampName || slices.Contains(exceptMeta, row.ColumnText(0))) {
				continue
			}
			buf = append(buf[:0], table.number)
			for column := range table.columns {
				kind := row.ColumnType(column)
				switch buf = append(buf, byte(kind)); kind {
				case sqlite3.INTEGER:
					buf = binary.AppendVarint(buf, row.ColumnInt64(column))
				case sqlite3.TEXT, sqlite3.BLOB:
					data := row.ColumnRawBlob(column)
					buf = append(binary.AppendUvarint(buf, uint64(len(data))), data...)
				}
			}
			if _, err := out.Write(buf); err != nil {
				return err
			}
		}
	}
	if tx.err != nil {
		return tx.err
	}
	return errors.Join(out.WriteByte(0), out.Flush())
}

// ReadSnapshot fills an empty database from a snapshot. The data is durable after the next Update with Sync.
func (db *DB) ReadSnapshot(in *bufio.Reader) error {
	var tables []table // nil until the settings have arrived, which are in the first table
	return db.Load(func(tx *Tx) (size int, err error) {
		number, err := in.ReadByte()
		if err != nil {
			return 0, fmt.Errorf("read snapshot: %w", unexpectedEOF(err))
		}
		table := baseTables[0]
		if number != table.number {
			if tables == nil {
				tables = tablesOf(tx.Settings().Uses)
				tx.createTables(tx.Settings().Uses)
			}
			if number == 0 {
				return 0, io.EOF
			}
			if table = findTable(tables, number); table.number == 0 {
				return 0, fmt.Errorf("read snapshot: unknown table %d", number)
			}
		}
		values := make([]any, table.columns)
		for i := range values {
			var n int
			if values[i], n, err = readColumn(in); err != nil {
				return 0, fmt.Errorf("read snapshot: %w", unexpectedEOF(err))
			}
			size += n
		}
		tx.exec("INSERT INTO "+table.name+" VALUES (?"+strings.Repeat(",?", table.columns-1)+")", values...)
		return size, nil
	})
}

// SnapshotSettings reads the settings from the start of a snapshot.
func SnapshotSettings(start []byte) (s Settings, err error) {
	for in := bufio.NewReader(bytes.NewReader(start)); ; {
		number, err := in.ReadByte()
		if err == nil && number != baseTables[0].number {
			return s, nil
		}
		name, _, errName := readColumn(in)
		value, _, errValue := readColumn(in)
		if err := cmp.Or(err, errName, errValue); err != nil {
			return s, fmt.Errorf("read the settings in a snapshot: %w", unexpectedEOF(err))
		}
		if record, _ := value.([]byte); name == settingsName {
			err = json.Unmarshal(record, &s)
			return s, err
		}
	}
}

// findTable returns the zero table if none has the number.
func findTable(tables []table, number byte) table {
	for _, t := range tables {
		if t.number == number {
			return t
		}
	}
	return table{}
}

func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func readColumn(in *bufio.Reader) (value any, size int, err error) {
	kind, err := in.ReadByte()
	if err != nil {
		return nil, 0, err
	}
	switch sqlite3.Datatype(kind) {
	case sqlite3.NULL:
		return nil, 1, nil
	case sqlite3.INTEGER:
		value, err = binary.ReadVarint(in)
		return value, 8, err
	case sqlite3.TEXT, sqlite3.BLOB:
		n, err := binary.ReadUvarint(in)
		if err != nil {
			return nil, 0, err
		}
		if n > maxColumnBytes {
			return nil, 0, fmt.Errorf("a column has %d bytes, but the limit is %d", n, maxColumnBytes)
		}
		data := make([]byte, n)
		_, err = io.ReadFull(in, data)
		if sqlite3.Datatype(kind) == sqlite3.TEXT {
			return string(data), len(data), err
		}
		return data, len(data), err
	}
	return nil, 0, fmt.Errorf("unknown column type %d", kind)
}

// Load calls step until it returns io.EOF, and groups the calls into transactions of a suitable size. step returns
// roughly how many bytes it wrote. The data is durable after the next Update with Sync.
func (db *DB) Load(step func(*Tx) (size int, err error)) error {
	defer db.Release() // drops the large cache
	for done := false; !done; {
		err := db.Update(NoSync, func(tx *Tx) error {
			tx.fail(tx.conn.sqlite.Exec("PRAGMA cache_size = -32768")) // keys arrive in random order
			for total := 0; total < loadBatchBytes && tx.err == nil; {
				size, err := step(tx)
				if done = err == io.EOF; done {
					return nil
				} else if err != nil {
					return err
				}
				total += size + entryOverhead
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Copy fills an empty database with the contents of another one, except for the log.
func Copy(from, to *DB) error {
	r, w := io.Pipe()
	read := make(chan error, 1)
	go func() {
		err := from.View(func(tx *Tx) error { return tx.WriteSnapshot(w) })
		w.CloseWithError(err)
		read <- err
	}()
	err := to.ReadSnapshot(bufio.NewReaderSize(r, 64<<10))
	r.CloseWithError(err)
	return cmp.Or(<-read, err)
}
