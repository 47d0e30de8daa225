package wasihttp

import (
	"io/fs"
	"log/slog"
	"path"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/sqlfile"
)

// Package sqlfile serves the files of replicated databases. Their descriptors and streams only hold a path and an offset,
// so a connection that is open during startup can be used in every request.

// databases returns the guest's database files, or nil if it has none.
func (c *Call) databases() *sqlfile.FS {
	if c.databaseFiles == nil && c.config.Databases != nil {
		c.databaseFiles = sqlfile.New(c.config.Databases, c.databaseGuest())
	}
	return c.databaseFiles
}

func (c *Call) databaseGuest() sqlfile.Guest {
	return sqlfile.Guest{
		Context:  c.ctx,
		Starting: c.Phase == abi.Starting,
		Command:  c.config.Command != nil,
		Await:    c.Await,
		Fail:     c.Fail,
		Reserve:  func(bytes int64) bool { return c.config.Temp != nil && c.config.Temp(bytes) },
		Log:      func(line string) { c.Log.Line(slog.LevelWarn, []byte(line)) },
	}
}

// listDatabases implements sql.files(). It returns the names of the databases by their paths, or null.
func listDatabases(c *Call, _ *hostcall.Call) (any, error) {
	if c.config.Databases == nil {
		return nil, nil
	}
	return c.config.Databases.Names, nil
}

// setDatabaseIntent implements sql.intent(intent, seconds to wait for the write lock).
func setDatabaseIntent(c *Call, call *hostcall.Call) (any, error) {
	if f := c.databases(); f != nil {
		f.SetIntent(sqlfile.Intent(call.Int(0)), time.Duration(call.Int(1))*time.Second)
	}
	return nil, nil
}

// takeDatabaseError implements sql.error(). It returns why a file operation has failed, or null.
func takeDatabaseError(c *Call, _ *hostcall.Call) (any, error) {
	if f := c.databases(); f != nil {
		return f.TakeError(), nil
	}
	return nil, nil
}

// beginDatabaseWarmUp implements sql.warmUp(), after which the starting program can only read.
func beginDatabaseWarmUp(c *Call, _ *hostcall.Call) (any, error) {
	if f := c.databases(); f != nil {
		f.BeginWarmUp()
	}
	return nil, nil
}

// databaseInfo describes a database file, or a directory that appears to exist above one.
type databaseInfo struct {
	path string
	size int64
	mode fs.FileMode
}

func (i databaseInfo) Name() string      { return path.Base(i.path) }
func (i databaseInfo) Size() int64       { return i.size }
func (i databaseInfo) Mode() fs.FileMode { return i.mode }
func (i databaseInfo) IsDir() bool       { return i.mode.IsDir() }
func (databaseInfo) ModTime() time.Time  { return time.Time{} }
func (databaseInfo) Sys() any            { return nil }

// databaseReader reads a database file from an offset.
type databaseReader struct {
	files  *sqlfile.FS
	path   string
	offset int64
}

func (r *databaseReader) Read(b []byte) (int, error) {
	n, err := r.files.ReadAt(r.path, b, r.offset)
	r.offset += int64(n)
	return n, err
}

// databaseWriter is an output-stream to a database file.
type databaseWriter struct {
	path   string
	offset int64
}

func (w *databaseWriter) ready() pollEvent { return pollEvent{} }
func (w *databaseWriter) freeBytes() int   { return maxChunkBytes }

func (w *databaseWriter) write(c *Call, b []byte) error {
	if len(b) == 0 {
		return nil
	}
	err := c.databases().WriteAt(w.path, b, w.offset)
	if err == nil {
		w.offset += int64(len(b))
	}
	return err
}

// beforeWrite holds back data for the network until what the guest has read from its databases is committed.
func (c *Call) beforeWrite(out outputStream) {
	switch out.(type) {
	case *databaseWriter, *tempFileWriter, stdio:
	default:
		c.databaseFiles.BeforeOutput()
	}
}
