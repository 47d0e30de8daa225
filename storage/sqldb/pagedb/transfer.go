package pagedb

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
)

// transferBuffer is the size of the reads and writes of an import or export.
const transferBuffer = 64 * PageSize

// administer runs work in a transaction without time limits that sees only committed pages. No timer can end such a
// transaction, so work uses the file's fields without the mutex.
func (f *File) administer(ctx context.Context, write bool, work func() error) error {
	if write && f.set == nil {
		return ErrReadOnly
	}
	o := f.options
	defer f.SetOptions(o)
	f.SetOptions(Options{
		MaxSize:     o.MaxSize,
		Undo:        o.Undo,
		Epoch:       o.Epoch,
		MustExist:   o.MustExist,
		LockTimeout: -1,
		IdleTimeout: -1,
		Timeout:     -1,
	})
	if err := f.Begin(ctx, write); err != nil {
		return err
	}
	defer f.End()
	if err := f.Wait(ctx); err != nil {
		return err
	}
	if len(f.layers) > 0 {
		if err := f.takeSnapshot(); err != nil {
			return err
		}
	}
	return work()
}

// Export writes the database as an ordinary SQLite file, which is empty if nothing was ever committed.
func (f *File) Export(ctx context.Context, w io.Writer) (b Bookmark, err error) {
	err = f.administer(ctx, false, func() error { b = f.bookmark; return f.export(ctx, w) })
	return b, err
}

// ExportAt is like Export, for an earlier state.
func (f *File) ExportAt(ctx context.Context, w io.Writer, p Point) (b Bookmark, err error) {
	err = f.administer(ctx, false, func() (err error) {
		if b, err = f.rewind(ctx, p); err != nil {
			return err
		}
		return f.export(ctx, w)
	})
	return b, err
}

func (f *File) export(ctx context.Context, w io.Writer) error {
	out, page := bufio.NewWriterSize(w, transferBuffer), make([]byte, PageSize)
	for number := range f.pages {
		if err := errors.Join(context.Cause(ctx), f.read(number, page)); err != nil {
			return err
		}
		if _, err := out.Write(page); err != nil {
			return err
		}
	}
	return out.Flush()
}

// Import replaces the contents of the database with a SQLite file. It reads the whole file before it takes the write lock.
// Restoring the bookmark before undoes the import, as far as Options.Undo allows.
func (f *File) Import(ctx context.Context, r io.Reader) (before, after Bookmark, err error) {
	var limit int64
	if err := f.administer(ctx, false, func() error { limit = f.sizeLimit(f.stored); return nil }); err != nil {
		return before, after, err
	}
	contents := newLayer(f.tempFile())
	defer contents.release()
	pages, err := f.receive(ctx, contents, r, limit)
	if err != nil {
		return before, after, err
	}
	return f.replace(ctx, func() error {
		contents.users.Add(1)
		f.dirty, f.pages = contents, pages
		return nil
	})
}

// receive reads a SQLite file into a layer that hides all other pages.
func (f *File) receive(ctx context.Context, l *layer, r io.Reader, limit int64) (pages uint32, err error) {
	in, page, expected := bufio.NewReaderSize(r, transferBuffer), make([]byte, PageSize), uint32(0)
	for l.floor = 0; ; pages++ {
		if _, err := in.Peek(1); err == io.EOF && pages >= expected {
			return pages, nil
		} else if err != nil && err != io.EOF {
			return 0, err
		}
		_, err := io.ReadFull(in, page)
		if pages == 0 {
			page[offsetWriteVersion], page[offsetReadVersion] = 1, 1 // the file may be from a database with a write-ahead log
			if err := checkHeader(page); err != nil {
				return 0, err
			}
			if field(page, offsetChangeCounter) == field(page, offsetValidFor) {
				expected = field(page, offsetPageCount)
			}
			if checkLimit(int64(expected), limit) == nil { // otherwise the limit is the reason to give
				if err := f.checkRoomForImport(int64(expected) * PageSize); err != nil {
					return 0, err
				}
			}
			if expected > memoryPages { // most of it goes to the spill file anyway
				l.inMemory = memoryPages
			}
		}
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			return 0, fmt.Errorf("%w: the file is incomplete: it ends in page %d", ErrInvalid, pages+1)
		}
		if err == nil && f.set != nil && pages%memoryPages == memoryPages-1 {
			if full := f.set.cfg.CheckSpace(f.key.group.Status()); full != nil {
				err = fmt.Errorf("%w: %v", ErrFull, full)
			}
		}
		if err := errors.Join(err, context.Cause(ctx), checkLimit(int64(pages)+1, limit)); err != nil {
			return 0, err
		}
		if err := l.write(pages, page); err != nil {
			return 0, err
		}
	}
}

// replace commits the contents that fill gives to a transaction, with counters that no connection has seen.
func (f *File) replace(ctx context.Context, fill func() error) (before, after Bookmark, err error) {
	err = f.administer(ctx, true, func() error {
		before = f.bookmark
		previous, header := make([]byte, PageSize), emptyDatabase() // without a header, the counters would start again
		if err := f.read(0, previous); err != nil {
			return err
		}
		if err := fill(); err != nil || f.dirty == nil {
			return err
		}
		if f.pages > 0 {
			if err := f.read(0, header); err != nil {
				return err
			}
		}
		f.dirty.keepsHistory = f.options.MustExist
		raiseCounters(header, previous, max(f.pages, 1))
		if err := f.write(0, header); err != nil {
			return err
		}
		return f.Commit()
	})
	if err == nil {
		err = f.Confirm(ctx)
	}
	return before, f.Bookmark(), err
}
