package store

import (
	"bytes"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"iter"
)

const (
	// PageSize is the page size of every SQL database.
	PageSize = 4096
	// MaxPages limits a SQL database to 64 GiB.
	MaxPages = 1 << pageBits
	// MaxDiffPages limits the pages that one operation changes, because the group waits for it.
	MaxDiffPages = 256

	pageBits  = 24
	wordBytes = 8
	pageWords = PageSize / wordBytes
)

var zeroPage [PageSize]byte

// Diff is a change of some pages: in ascending order, the number of each page as a varint, followed by its Runs.
type Diff []byte

// Runs is the old contents of a page XOR the new ones, so the same bytes do and undo a change. Each run of words that
// differ is stored as its length and its offset, which are varints that count words, and its bytes. A zero ends the runs.
type Runs []byte

// Append adds a page to the diff, unless it is unchanged.
func (d Diff) Append(number uint32, before, after []byte) Diff {
	if bytes.Equal(before, after) {
		return d
	}
	return appendRuns(binary.AppendUvarint(d, uint64(number)), before, after)
}

func appendRuns(out, a, b []byte) []byte {
	const block = 256 // most of a page is usually unchanged
	for i := 0; i < PageSize; i += wordBytes {
		if i%block == 0 && bytes.Equal(a[i:i+block], b[i:i+block]) {
			i += block - wordBytes
			continue
		}
		from := i
		for i < PageSize && [wordBytes]byte(a[i:]) != [wordBytes]byte(b[i:]) {
			i += wordBytes
		}
		if i > from {
			out = binary.AppendUvarint(binary.AppendUvarint(out, uint64((i-from)/wordBytes)), uint64(from/wordBytes))
			out = append(out, a[from:i]...)
			run := out[len(out)-(i-from):]
			subtle.XORBytes(run, run, b[from:i])
		}
	}
	return append(out, 0)
}

// Apply changes a page from its old contents to the new ones, or back.
func (r Runs) Apply(page []byte) { scanRuns(r, page) }

// scanRuns returns the length of the runs at the start of data, or 0 if they are invalid. It applies them to page, unless
// that is nil.
func scanRuns(data, page []byte) (length int) {
	for length < len(data) {
		if data[length] == 0 {
			return length + 1
		}

		words, n := binary.Uvarint(data[length:])
		if n <= 0 {
			return 0
		}
		from, m := binary.Uvarint(data[length+n:])
		length += n + m
		withinPage := words <= pageWords && from <= pageWords-words
		if m <= 0 || !withinPage || int(words)*wordBytes > len(data)-length {
			return 0
		}

		if page != nil {
			target := page[from*wordBytes:][:words*wordBytes]
			subtle.XORBytes(target, target, data[length:])
		}
		length += int(words) * wordBytes
	}
	return 0
}

// next splits the first page off the diff. runs is nil if the diff is empty or invalid.
func (d Diff) next() (number uint32, runs Runs, rest Diff) {
	value, n := binary.Uvarint(d)
	if n <= 0 || value >= MaxPages {
		return 0, nil, nil
	}
	length := scanRuns(d[n:], nil)
	if length == 0 {
		return 0, nil, nil
	}
	return uint32(value), Runs(d[n : n+length]), d[n+length:]
}

// Pages yields the number and the change of each page.
func (d Diff) Pages() iter.Seq2[uint32, Runs] {
	return func(yield func(uint32, Runs) bool) {
		for number, runs, rest := d.next(); runs != nil && yield(number, runs); {
			number, runs, rest = rest.next()
		}
	}
}

func (d Diff) validate() error {
	for count, lowest := 0, uint32(0); len(d) > 0; count++ {
		number, runs, rest := d.next()
		switch {
		case runs == nil || number < lowest:
			return errors.New("invalid change of pages")
		case count == MaxDiffPages:
			return errors.New("an operation changes too many pages")
		}
		d, lowest = rest, number+1
	}
	return nil
}
