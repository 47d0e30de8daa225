package hostcall

import (
	"bufio"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/zstd"
)

// decompressor is a codec that decompresses. Go's decoders pull their input while the guest pushes it, so the decoder
// runs as a coroutine. It yields each piece of output, and an empty piece when it needs more input.
type decompressor struct {
	options         codecOptions
	hostCallSession *Session
	reservedBytes   int64 // memory reserved so far
	maxOutputBytes  int64 // limit on the total output size
	outputBytes     int64

	input       []byte
	inputClosed bool // the guest has written its last input
	done        bool
	err         error

	resumeDecoder func() ([]byte, bool)
	stopDecoder   func()
	yieldOutput   func([]byte) bool
}

const (
	decoderMemoryBytes = 256 << 10 // buffers, and the state of a deflate decoder
	maxZstdWindowBytes = 8 << 20   // the largest zstd window allowed in HTTP (RFC 9659)

	decodeFuelPerInputByte  = 20
	decodeFuelPerOutputByte = 1
)

// codecDecompress implements codec.decompress(format, codecOptions, dictionary) and returns a handle.
func codecDecompress(c *Call) (any, error) {
	c.session.closeAbandonedCodecs()

	d := &decompressor{options: c.codecOptionsArg(), hostCallSession: c.session, maxOutputBytes: math.MaxInt64}
	if !slices.Contains([]string{formatGzip, formatZlib, formatRawDeflate, formatBrotli, formatZstd, formatGzipOrZlib}, d.options.format) {
		return nil, unsupportedFormatError(d.options.format)
	}
	if d.options.GuestBuffersOutput {
		d.maxOutputBytes = c.session.host.MemoryLimit / 4 // The guest's memory must hold the output twice (in chunks and joined), besides its own data.
	}
	c.Charge(decoderMemoryBytes / bytesPerFuel)
	if err := d.reserveMemory(decoderMemoryBytes); err != nil {
		return nil, err
	}
	d.resumeDecoder, d.stopDecoder = pull(func(yield func([]byte) bool) {
		d.yieldOutput = yield
		d.err, d.done = toZlibError(d.decode(bufio.NewReader(d))), true
	})
	return c.session.addResource(d)
}

func (d *decompressor) reserveMemory(bytes int64) error {
	err := d.hostCallSession.Reserve(bytes)
	if err == nil {
		d.reservedBytes += bytes
	}
	return err
}

func (d *decompressor) write(c *Call, data []byte, flush flushMode) error {
	if d.done {
		return d.err
	}
	if d.inputClosed || len(d.input) > 0 {
		return errCodecCallOrder
	}
	c.Charge(decodeFuelPerInputByte * len(data))
	d.input, d.inputClosed = slices.Clone(data), flush == flushFinish
	return nil
}

func (d *decompressor) read(c *Call) ([]byte, error) {
	before := d.reservedBytes
	output, _ := d.resumeDecoder()
	c.Charge(decodeFuelPerOutputByte*len(output) + int(d.reservedBytes-before)/bytesPerFuel)
	return output, d.err
}

func (d *decompressor) close(s *Session) {
	d.stopDecoder()
	s.Release(d.reservedBytes)
}

// Read gives the guest's input to the decoder.
func (d *decompressor) Read(p []byte) (int, error) {
	for len(d.input) == 0 {
		if d.inputClosed || !d.yieldOutput(nil) {
			return 0, io.EOF
		}
	}
	n := copy(p, d.input)
	d.input = d.input[n:]
	return n, nil
}

// Write gives the decoder's output to the guest.
func (d *decompressor) Write(p []byte) (int, error) {
	d.outputBytes += int64(len(p))
	if d.outputBytes > d.maxOutputBytes {
		return 0, Errorf("ERR_BUFFER_TOO_LARGE", "the decompressed data exceeds %d KiB, a quarter of limits.memory: use a stream or raise the limit", d.maxOutputBytes>>10)
	}
	for piece := range slices.Chunk(p, maxCodecOutputBytes) {
		if !d.yieldOutput(piece) {
			return 0, io.ErrClosedPipe
		}
	}
	return len(p), nil
}

func (d *decompressor) decode(in *bufio.Reader) error {
	first, err := in.Peek(1)
	if err != nil {
		return err
	}
	var r io.Reader
	switch format := d.options.format; {
	case format == formatGzip || (format == formatGzipOrZlib && first[0] == 0x1f):
		return d.decodeGzip(in)
	case format == formatRawDeflate:
		r = flate.NewReaderDict(in, d.options.dictionary)
	case format == formatBrotli:
		const huffmanTables = 3 << 20
		r, err = brotli.NewReader(in), d.reserveMemory(1<<brotliWindowBits(first[0])+huffmanTables)
	case format == formatZstd:
		if err = d.reserveMemory(maxZstdWindowBytes + 2<<20); err == nil { // Without concurrency, the decoder needs no Close.
			r, err = zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxMemory(maxZstdWindowBytes))
		}
	default:
		r, err = zlib.NewReaderDict(in, d.options.dictionary)
	}
	if err != nil {
		return err
	}
	if _, err := io.Copy(d, r); err != nil {
		return err
	}
	return d.checkNoTrailingData(in)
}

// decodeGzip decodes concatenated members. Like other zlib-based decoders, it treats a zero byte after a member as
// padding.
func (d *decompressor) decodeGzip(in *bufio.Reader) error {
	var r gzip.Reader
	buffer := make([]byte, maxCodecOutputBytes)
	for {
		if magic, _ := in.Peek(2); len(magic) == 2 && string(magic) != "\x1f\x8b" {
			return gzip.ErrHeader
		}
		if err := r.Reset(in); err != nil {
			return err
		}
		r.Multistream(false)
		if _, err := io.CopyBuffer(d, &r, buffer); err != nil {
			return err
		}
		if next, _ := in.Peek(1); len(next) == 0 || next[0] == 0 || d.options.RejectTrailingData {
			return d.checkNoTrailingData(in)
		}
	}
}

func (d *decompressor) checkNoTrailingData(in *bufio.Reader) error {
	if !d.options.RejectTrailingData {
		return nil
	}
	if next, _ := in.Peek(1); len(next) > 0 {
		return errors.New("trailing bytes after the end of the compressed data")
	}
	return nil
}

// brotliWindowBits returns an upper bound for the window size in a stream's first byte (RFC 7932, section 9.1).
func brotliWindowBits(first byte) int {
	if first&1 == 0 {
		return 16
	}
	return 17 + int(first>>1&7)
}

// toZlibError gives errors the codes and messages of zlib, which programs test for.
func toZlibError(err error) error {
	switch _, coded := errors.AsType[*Error](err); {
	case err == nil || coded:
		return err
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return Errorf("Z_BUF_ERROR", "unexpected end of file")
	case errors.Is(err, gzip.ErrHeader) || errors.Is(err, zlib.ErrHeader):
		return Errorf("Z_DATA_ERROR", "incorrect header check")
	case errors.Is(err, gzip.ErrChecksum) || errors.Is(err, zlib.ErrChecksum):
		return Errorf("Z_DATA_ERROR", "incorrect data check")
	case errors.Is(err, zlib.ErrDictionary):
		return Errorf("Z_NEED_DICT", "the dictionary is missing or wrong")
	}
	return Errorf("Z_DATA_ERROR", "%v", err)
}
