package pagedb

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/perigee-edge/perigee/storage/store"
)

// memoryPages is the part of a transaction that stays in memory: 16 MiB.
const memoryPages = 4096

// layer holds the pages that one transaction has written. It does not change after the commit.
type layer struct {
	pages map[uint32]location
	floor uint32 // pages from here on were cut off, and are zero unless they are in pages

	noHistory    bool // see store.PageChange.NoHistory
	keepsHistory bool // it replaces the contents of an object, which must not start again

	// These are for a Durable Object.
	alarm *store.Alarm // nil if the transaction leaves it alone
	name  string
	epoch uint64

	inMemory int
	tempFile func() (*os.File, error) // nil keeps all pages in memory
	spill    *os.File
	spilled  int64 // bytes
	users    atomic.Int32
}

// location is a page in memory, or else its offset in the spill file.
type location struct {
	data   *[PageSize]byte
	offset int64
}

func newLayer(tempFile func() (*os.File, error)) *layer {
	l := &layer{pages: map[uint32]location{}, floor: store.MaxPages, tempFile: tempFile}
	l.users.Store(1)
	return l
}

func (l *layer) release() {
	if l.users.Add(-1) == 0 && l.spill != nil {
		_ = l.spill.Close() // its contents are no longer needed
	}
}

func (l *layer) write(number uint32, page []byte) (err error) {
	at, ok := l.pages[number]
	switch {
	case at.data != nil:
		copy(at.data[:], page)
		return nil
	case !ok && (l.inMemory < memoryPages || l.tempFile == nil):
		l.pages[number], l.inMemory = location{data: (*[PageSize]byte)(bytes.Clone(page))}, l.inMemory+1
		return nil
	case !ok:
		at.offset, l.spilled = l.spilled, l.spilled+PageSize
	}
	if l.spill == nil {
		l.spill, err = l.tempFile()
	}
	if err == nil {
		_, err = l.spill.WriteAt(page, at.offset)
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	} else if err == nil {
		l.pages[number] = at
	}
	return err
}

// truncate cuts off the pages from count up to the previous count.
func (l *layer) truncate(count, previous uint32) {
	l.floor = min(l.floor, count)
	if int(previous-count) > len(l.pages) {
		maps.DeleteFunc(l.pages, func(number uint32, _ location) bool { return number >= count })
		return
	}
	for number := count; number < previous; number++ {
		delete(l.pages, number)
	}
}

// layers lists transactions, oldest first.
type layers []*layer

// read fills page and reports true, unless the layers leave the page as it is stored.
func (ls layers) read(number uint32, page []byte) (found bool, err error) {
	for _, l := range slices.Backward(ls) {
		switch at, ok := l.pages[number]; {
		case at.data != nil:
			copy(page, at.data[:])
			return true, nil
		case ok:
			_, err := l.spill.ReadAt(page, at.offset)
			return true, err
		case number >= l.floor:
			clear(page)
			return true, nil
		}
	}
	return false, nil
}

// touched returns, in ascending order, the pages that the layers may change in a database with count pages.
func (ls layers) touched(count uint32) (numbers []uint32) {
	floor := count
	for _, l := range ls {
		numbers, floor = slices.AppendSeq(numbers, maps.Keys(l.pages)), min(floor, l.floor)
	}
	for number := floor; number < count; number++ {
		numbers = append(numbers, number)
	}
	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// alarm returns the alarm that the layers set, or nil.
func (ls layers) alarm() *store.Alarm {
	for _, l := range slices.Backward(ls) {
		if l.alarm != nil {
			return l.alarm
		}
	}
	return nil
}

// hideStored reports whether the layers have cut off all stored pages, and need none of their history.
func (ls layers) hideStored() bool {
	return slices.ContainsFunc(ls, func(l *layer) bool { return l.floor == 0 && !l.keepsHistory })
}

func (ls layers) release() {
	for _, l := range ls {
		l.release()
	}
}
