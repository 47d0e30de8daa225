package hostcall

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash"
	"hash/adler32"
	"hash/crc32"
	"io"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zstd"
)

type flushWriter interface {
	io.WriteCloser
	Flush() error
}

type compressor struct {
	writer         flushWriter // nil once the stream is finished
	output         bytes.Buffer
	reservedBytes  int64 // memory reserved for the writer
	fuelPerByte    int   // fuel charged per byte of input
	unflushedBytes int
}

// maxUnflushedBytes limits the input that a writer may accumulate, and thereby the time and memory of a single call.
const maxUnflushedBytes = 256 << 10

// codecCompress implements codec.compress(format, codecOptions, dictionary) and returns a handle.
func codecCompress(c *Call) (any, error) {
	c.session.closeAbandonedCodecs()

	z := &compressor{}
	open, err := z.configure(c, c.codecOptionsArg())
	if err != nil {
		return nil, err
	}
	c.Charge(int(z.reservedBytes) / bytesPerFuel)
	if err := c.session.Reserve(z.reservedBytes); err != nil {
		return nil, err
	}
	if z.writer, err = open(); err != nil {
		z.close(c.session)
		return nil, err
	}
	return c.session.addResource(z)
}

// configure sets the memory and fuel costs for a compression format and level, and returns the function that allocates
// the writer. Windows are smaller than the formats allow, which saves memory and is invisible to decoders.
// TestCompressorReservesTheMemoryItUses checks the amounts.
func (z *compressor) configure(c *Call, o codecOptions) (open func() (flushWriter, error), err error) {
	level := func(low, standard, high int) int {
		n := *cmp.Or(o.Level, &standard)
		if n < low || n > high {
			c.abortWithError(CodeRange, "the compression level must be between %d and %d, got %d", low, high, n)
		}
		return n
	}
	windowBits := func(low, high int) int { return min(max(cmp.Or(o.WindowBits, high), low), high) }
	switch o.format {
	case formatGzip, formatZlib, formatRawDeflate:
		n := level(-1, -1, 9)
		z.reservedBytes, z.fuelPerByte = 1500<<10, 15
		if n > 6 {
			z.fuelPerByte = 80
		}
		return func() (flushWriter, error) { return newDeflater(&z.output, o, n, windowBits(9, 15)) }, nil
	case formatBrotli:
		options := brotli.WriterOptions{Quality: level(0, 11, 11), LGWin: windowBits(10, 18)}
		switch {
		case options.Quality <= 6:
			z.reservedBytes, z.fuelPerByte = 8<<20, 50
		case options.Quality <= 9:
			options.Quality = 7 // The hash table for quality 9 alone takes 32 MiB, and gains little with this window.
			z.reservedBytes, z.fuelPerByte = 16<<20, 100
		default:
			z.reservedBytes, z.fuelPerByte = 24<<20, 2500
		}
		return func() (flushWriter, error) { return brotli.NewWriterOptions(&z.output, options), nil }, nil
	case formatZstd:
		speed := min(zstd.EncoderLevelFromZstd(level(-1<<17, 3, 22)), zstd.SpeedBetterCompression)
		z.reservedBytes, z.fuelPerByte = 8<<20, 15
		return func() (flushWriter, error) {
			return zstd.NewWriter(&z.output, zstd.WithEncoderLevel(speed), zstd.WithWindowSize(1<<windowBits(10, 20)),
				zstd.WithEncoderCRC(o.Checksum), zstd.WithZeroFrames(true), zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true))
		}, nil
	}
	return nil, unsupportedFormatError(o.format)
}

func (z *compressor) write(c *Call, data []byte, flush flushMode) error {
	if z.writer == nil || z.output.Len() > processingChunkSize {
		return errCodecCallOrder
	}
	c.Charge(z.fuelPerByte * (len(data) + 256)) // A flush has a cost even without input.
	if _, err := z.writer.Write(data); err != nil {
		return err
	}
	z.unflushedBytes += len(data)
	if flush == flushNone && z.unflushedBytes < maxUnflushedBytes {
		return nil
	}
	z.unflushedBytes = 0
	if w := z.writer; flush == flushFinish {
		z.writer = nil
		return w.Close()
	}
	err := z.writer.Flush()
	if d, ok := z.writer.(*deflater); ok && flush == flushFull {
		d.ResetDict(d.output, nil)
	}
	return err
}

func (z *compressor) read(*Call) ([]byte, error) { return z.output.Next(maxCodecOutputBytes), nil }

func (z *compressor) close(s *Session) { s.Release(z.reservedBytes) }

// deflater writes deflate data, optionally in the gzip (RFC 1952) or zlib (RFC 1950) container. The library's writers
// for these containers offer neither a full flush nor, for zlib, a smaller window.
type deflater struct {
	*flate.Writer
	output     *bytes.Buffer
	format     string
	checksum   hash.Hash32
	inputBytes uint32
}

func newDeflater(output *bytes.Buffer, o codecOptions, level, windowBits int) (d *deflater, err error) {
	d = &deflater{output: output, format: o.format, checksum: crc32.NewIEEE()}
	switch o.format {
	case formatGzip:
		o.dictionary = nil // The gzip format does not support dictionaries.
		output.WriteString("\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03")
	case formatZlib:
		d.checksum = adler32.New()
		output.Write(zlibHeader(level, windowBits, o.dictionary))
	}
	if windowBits < 15 && level != flate.NoCompression {
		d.Writer, err = flate.NewWriterWindow(output, 1<<windowBits)
	} else {
		d.Writer, err = flate.NewWriterDict(output, level, o.dictionary)
	}
	return d, err
}

func zlibHeader(level, windowBits int, dictionary []byte) []byte {
	const methodDeflate, hasDictionary = 8 << 8, 1 << 5
	effort := [...]int{2, 0, 0, 1, 1, 1, 1, 2, 3, 3, 3}[level+1]
	header := uint16((windowBits-8)<<12 | methodDeflate | effort<<6)
	var id []byte
	if dictionary != nil {
		header |= hasDictionary
		id = binary.BigEndian.AppendUint32(nil, adler32.Checksum(dictionary))
	}
	return append(binary.BigEndian.AppendUint16(nil, header+31-header%31), id...)
}

func (d *deflater) Write(p []byte) (int, error) {
	d.checksum.Write(p)
	d.inputBytes += uint32(len(p))
	return d.Writer.Write(p)
}

func (d *deflater) Close() error {
	if err := d.Writer.Close(); err != nil {
		return err
	}
	switch d.format {
	case formatGzip:
		return binary.Write(d.output, binary.LittleEndian, []uint32{d.checksum.Sum32(), d.inputBytes})
	case formatZlib:
		return binary.Write(d.output, binary.BigEndian, d.checksum.Sum32())
	}
	return nil
}
