package hostcall

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
	"unicode/utf8"
)

// These operations replace loops over bytes, which take an interpreter a thousand times as long.

// transcodeFuel is the cost of converting one byte between encodings.
const transcodeFuel = 4

// bytesIndex implements bytes.index(haystack, needle, last). It returns the position of the first or last match, or -1.
func bytesIndex(c *Call) (any, error) {
	haystack, needle := c.Bytes(0), c.Bytes(1)
	c.Charge(len(haystack))

	// Package bytes takes quadratic time for some long needles, so it finds only the prefix, and each comparison costs fuel.
	const prefixBytes, comparedPerFuel = 64, 32
	prefix, last := needle[:min(len(needle), prefixBytes)], c.Bool(2)
	index := bytes.Index
	if last {
		index = bytes.LastIndex
	}
	for low, high := 0, len(haystack)-len(needle); low <= high; {
		found := index(haystack[low:high+len(prefix)], prefix)
		if found < 0 {
			break
		}
		at := low + found
		c.Charge(len(prefix) + len(needle)/comparedPerFuel)
		switch {
		case bytes.HasPrefix(haystack[at:], needle):
			return at, nil
		case last:
			high = at - 1
		default:
			low = at + 1
		}
	}
	return -1, nil
}

// bytesCompare implements bytes.compare(a, b), which returns -1, 0 or 1. The cost of the transfer covers it.
func bytesCompare(c *Call) (any, error) {
	return bytes.Compare(c.Bytes(0), c.Bytes(1)), nil
}

// bytesToText implements bytes.toText(bytes, mask). Each byte becomes the character with its masked value.
func bytesToText(c *Call) (any, error) {
	in, mask := c.Bytes(0), byte(c.Int(1))
	if err := c.prepareTranscoding(in); err != nil {
		return nil, err
	}

	out := make([]byte, 0, 2*len(in))
	for _, b := range in {
		out = utf8.AppendRune(out, rune(b&mask))
	}
	return string(out), nil
}

// bytesFromText implements bytes.fromText(text, wide). It returns the low byte of each UTF-16 code unit, or with wide both
// bytes in little-endian order.
func bytesFromText(c *Call) (any, error) {
	in, wide := c.Bytes(0), c.Bool(1)
	if err := c.prepareTranscoding(in); err != nil {
		return nil, err
	}

	out := make([]byte, 0, 2*len(in))
	var units [2]uint16
	for _, r := range string(in) {
		for _, unit := range utf16.AppendRune(units[:0], r) {
			if wide {
				out = binary.LittleEndian.AppendUint16(out, unit)
			} else {
				out = append(out, byte(unit))
			}
		}
	}
	return out, nil
}

// prepareTranscoding pays for a conversion, whose result is at most twice as long as its input and is copied once.
func (c *Call) prepareTranscoding(in []byte) error {
	c.Charge(transcodeFuel * len(in))
	return c.Reserve(4 * len(in))
}
