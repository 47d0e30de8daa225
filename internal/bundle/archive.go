package bundle

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

const (
	wasmEntryName = "perigee/handler.wasm"
	sourcePrefix  = "app/"
	filesPrefix   = "files/"
	tarBlockSize  = 512
)

// Limits bounds an archive. Zero fields mean the defaults.
type Limits struct {
	Wasm    perigee.Bytes // size of the module; default MaxWasm
	Files   perigee.Bytes // size of all files together; default MaxFiles
	Entries int           // number of files and directories; default MaxEntries, and more for a program or for static files
}

// Default limits. Pack always uses these.
const (
	MaxWasm    = 64 * perigee.MiB
	MaxFiles   = 256 * perigee.MiB
	MaxEntries = 10_000

	MaxStaticFiles = 50_000
	// maxStaticEntries leaves room for a site that puts each page into a directory of its own.
	maxStaticEntries = 3 * MaxStaticFiles
)

func (l Limits) withDefaults() Limits {
	l.Wasm = cmp.Or(l.Wasm, MaxWasm)
	l.Files = cmp.Or(l.Files, MaxFiles)
	l.Entries = cmp.Or(l.Entries, MaxEntries)
	return l
}

// Sizes of archives that can exist under the default limits.
const (
	minArchiveBytes = 4 * tarBlockSize // one header, one data block and the end marker
	maxArchiveBytes = int64(MaxWasm) + int64(MaxFiles) + (MaxEntries+1)*(maxEntryHeaderBytes+tarBlockSize) + 2*tarBlockSize
)

// A path too long for a ustar header is stored in a preceding pax extended header. The two headers use these
// placeholder names.
const (
	paxHeaderName       = "pax/path"
	longNamePlaceholder = "files/long-name"
	maxPaxRecordBytes   = 3 * tarBlockSize // large enough for a path of maxPathBytes bytes
	maxEntryHeaderBytes = tarBlockSize + maxPaxRecordBytes + tarBlockSize
)

// roundUpToBlock rounds a size up to whole blocks.
func roundUpToBlock(size int64) int64 { return (size + tarBlockSize - 1) / tarBlockSize * tarBlockSize }

// encodeEntryHeaders returns the canonical header blocks for an entry, including a pax header if the name needs one.
func encodeEntryHeaders(name string, size int64) ([]byte, error) {
	if h, err := ustarHeader(tarTypeRegular, name, size); err == nil {
		return h[:], nil
	}
	record := paxRecord(name)
	if name == "" || len(record) > maxPaxRecordBytes {
		return nil, fmt.Errorf("the path %s has %d bytes: use 1 to %d", quote(name), len(name), maxPathBytes)
	}
	x, err := ustarHeader(tarTypePax, paxHeaderName, int64(len(record)))
	if err != nil {
		return nil, err
	}
	h, err := ustarHeader(tarTypeRegular, longNamePlaceholder, size)
	if err != nil {
		return nil, err
	}
	b := append(x[:], record...)
	b = append(b, make([]byte, roundUpToBlock(int64(len(record)))-int64(len(record)))...)
	return append(b, h[:]...), nil
}

// paxRecord returns the record that holds a path. It begins with its own length.
func paxRecord(name string) string {
	rest := " path=" + name + "\n"
	n := len(rest)
	for n != len(rest)+len(strconv.Itoa(n)) {
		n = len(rest) + len(strconv.Itoa(n))
	}
	return strconv.Itoa(n) + rest
}

// The types of entries.
const (
	tarTypeRegular = '0'
	tarTypePax     = 'x'
)

// ustarHeader returns the canonical ustar header for an entry.
func ustarHeader(kind byte, name string, size int64) (h [tarBlockSize]byte, err error) {
	prefix, base, ok := splitUstarName(name)
	if !ok {
		return h, fmt.Errorf("the path %s does not fit into a tar header", quote(name))
	}
	copy(h[0:], base)
	copy(h[100:], "0000644\x00"+"0000000\x00"+"0000000\x00") // mode, owner, group
	copy(h[124:], fmt.Sprintf("%011o\x00", size))
	copy(h[136:], "00000000000\x00") // modification time
	copy(h[148:], "        ")        // the checksum is computed with spaces in this field
	h[156] = kind
	copy(h[257:], "ustar\x00"+"00")
	copy(h[329:], "0000000\x00"+"0000000\x00") // device numbers
	copy(h[345:], prefix)
	sum := 0
	for _, b := range h {
		sum += int(b)
	}
	copy(h[148:], fmt.Sprintf("%06o\x00 ", sum))
	return h, nil
}

// splitUstarName divides a name between the two fields that ustar has for it.
func splitUstarName(name string) (prefix, base string, ok bool) {
	const maxBase, maxPrefix = 100, 155
	if len(name) <= maxBase {
		return "", name, name != ""
	}
	i := strings.LastIndexByte(name[:min(len(name), maxPrefix+1)], '/')
	if i <= 0 || len(name)-i-1 > maxBase || i == len(name)-1 {
		return "", "", false
	}
	return name[:i], name[i+1:], true
}
