package hostcall

import (
	"encoding/hex"
	"runtime"
	"slices"
	"testing"
)

var allFormats = []string{formatGzip, formatZlib, formatRawDeflate, formatBrotli, formatZstd}

// pump writes data to a codec in parts of a size, flushes, and returns the output and the first error.
func (g *guest) pump(handle any, data []byte, size int, flush flushMode) (output []byte, failure any) {
	for _, part := range append(slices.Collect(slices.Chunk(data, size)), nil) {
		mode := flushNone
		if part == nil {
			mode = flush
		}
		if failure = g.try("codec.write", handle, part, int(mode)); failure != nil {
			return output, failure
		}
		for {
			result := g.try("codec.read", handle)
			piece, ok := result.([]byte)
			if !ok {
				return output, result
			}
			if output = append(output, piece...); len(piece) == 0 {
				break
			}
		}
	}
	return output, nil
}

func (g *guest) convert(op, format string, options object, data []byte, size int) ([]byte, any) {
	handle := g.must(op, format, options)
	defer g.try("close", handle)
	return g.pump(handle, data, size, flushFinish)
}

func (g *guest) compress(format string, data []byte) []byte {
	packed, failure := g.convert("codec.compress", format, object{"level": 4}, data, processingChunkSize)
	if failure != nil {
		g.t.Fatal(failure)
	}
	return packed
}

func TestCompressionFormatsRoundTripAndRejectCorruptInput(t *testing.T) {
	text := hex.AppendEncode(nil, randomBytes(200_000))
	for _, format := range allFormats {
		t.Run(format, func(t *testing.T) {
			g := newGuest(t)
			for size, part := range map[int]int{0: 1, 500: 1, len(text): processingChunkSize} {
				got, failure := g.convert("codec.decompress", format, object{"strict": true}, g.compress(format, text[:size]), part)
				if wantBytes(t, "round trip", got, text[:size]); failure != nil {
					t.Error(failure)
				}
			}
			packed := g.compress(format, text[:50])
			for n := range packed {
				if _, failure := g.convert("codec.decompress", format, object{}, packed[:n], 7); codeOf(failure) != "Z_BUF_ERROR" {
					t.Errorf("the first %d of %d bytes returned %v", n, len(packed), failure)
				}
			}
			if _, failure := g.convert("codec.decompress", format, object{"strict": true}, append(packed, "trailing"...), 7); failure == nil {
				t.Error("trailing bytes were accepted")
			}

			g.host.MemoryLimit = 1 << 20
			got, failure := g.convert("codec.decompress", format, object{"buffered": true}, g.compress(format, make([]byte, 2<<20)), processingChunkSize)
			if codeOf(failure) != "ERR_BUFFER_TOO_LARGE" || len(got) > 256<<10 {
				t.Errorf("a bomb returned %d bytes and %v", len(got), failure)
			}
		})
	}
}

func TestCompressedDataAfterFullFlushDecodesWithoutEarlierData(t *testing.T) {
	g, text := newGuest(t), hex.AppendEncode(nil, randomBytes(500))
	handle := g.must("codec.compress", formatRawDeflate, object{}, text)
	g.pump(handle, text, processingChunkSize, flushFull)
	rest, _ := g.pump(handle, text, processingChunkSize, flushFinish)
	got, _ := g.convert("codec.decompress", formatRawDeflate, object{}, rest, processingChunkSize)
	wantBytes(t, "the data after the flush", got, text)
}

func TestCompressorReservesTheMemoryItUses(t *testing.T) {
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	text := slices.Repeat(hex.AppendEncode(nil, randomBytes(20_000)), 16)
	for format, levels := range map[string][]int{formatGzip: {-1, 2, 9}, formatBrotli: {1, 6, 9, 11}, formatZstd: {3, 22}} {
		for _, level := range levels {
			g, before := newGuest(t), heap()
			g.pump(g.must("codec.compress", format, object{"level": level}), text, processingChunkSize, flushSync)
			if held := heap() - before; held > g.reservedBytes {
				t.Errorf("%s at level %d holds %d KiB and reserves %d KiB", format, level, held>>10, g.reservedBytes>>10)
			}
		}
	}
}

// FuzzDecompress checks that no input makes a decoder panic or exceed the limit on buffered output.
func FuzzDecompress(f *testing.F) {
	for i, format := range allFormats {
		f.Add(uint8(i), newGuest(f).compress(format, slices.Repeat([]byte("some text "), 50)))
	}
	f.Fuzz(func(t *testing.T, format uint8, data []byte) {
		g := newGuest(t)
		g.host.MemoryLimit = 1 << 20
		if got, _ := g.convert("codec.decompress", allFormats[int(format)%len(allFormats)], object{"buffered": true}, data, 13); len(got) > 256<<10 {
			t.Errorf("the output has %d bytes", len(got))
		}
	})
}
