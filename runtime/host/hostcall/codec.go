package hostcall

import "hash/crc32"

// codec is a compression or decompression stream. The guest writes at most processingChunkSize bytes, and then reads
// until no output is left. Neither side of the stream is ever held in full.
type codec interface {
	resource
	write(c *Call, data []byte, flush flushMode) error
	// read returns at most maxCodecOutputBytes bytes. An empty result means that the codec needs input or has finished.
	read(c *Call) ([]byte, error)
}

// maxCodecOutputBytes limits the output of one read, so that the reply and its header fit in processingChunkSize.
const maxCodecOutputBytes = processingChunkSize - valueHeaderBytes

type flushMode int

const (
	flushNone   flushMode = iota
	flushSync             // make all input so far decodable
	flushFull             // also forget the history, so that decoding can start here
	flushFinish           // end the stream
)

// The names of the formats are those of the Compression Streams standard.
const (
	formatGzip       = "gzip"
	formatZlib       = "deflate"
	formatRawDeflate = "deflate-raw"
	formatBrotli     = "brotli"
	formatZstd       = "zstd"
	formatGzipOrZlib = "unzip" // gzip or zlib, for decompression
)

// codecOptions is the second argument of codec.compress and codec.decompress. The third is a dictionary or null.
type codecOptions struct {
	Level              *int `json:"level"`
	WindowBits         int  `json:"windowBits"` // maximum window size for compression; 0 selects the default
	Checksum           bool `json:"checksum"`   // add zstd's optional checksum
	RejectTrailingData bool `json:"strict"`     // reject input after the end of the compressed data
	GuestBuffersOutput bool `json:"buffered"`   // the guest keeps all decompressed output, so limit its size

	format     string
	dictionary []byte
}

var errCodecCallOrder = Errorf("Z_STREAM_ERROR", "cannot write to the compression stream: it is finished, or its pending output has not been read")

func (c *Call) codecOptionsArg() (o codecOptions) {
	c.JSON(1, &o)
	o.format = c.String(0)
	if c.Has(2) {
		if o.format == formatBrotli || o.format == formatZstd || len(c.Bytes(2)) > processingChunkSize {
			c.abortWithError(CodeUnsupported, "dictionaries are only supported for deflate, with up to %d bytes", processingChunkSize)
		}
		o.dictionary = append(o.dictionary, c.Bytes(2)...)
	}
	return o
}

func unsupportedFormatError(format string) error {
	return Errorf(CodeUnsupported, "the compression format %.40q is not supported", format)
}

// codecWrite implements codec.write(handle, data, flushMode).
func codecWrite(c *Call) (any, error) {
	if len(c.Bytes(1)) > processingChunkSize {
		return nil, Errorf(CodeRange, "a compression stream accepts at most %d bytes per call", processingChunkSize)
	}
	return nil, resourceFromHandleArg[codec](c).write(c, c.Bytes(1), flushMode(c.intArgInRange(2, 0, int(flushFinish), "the flush mode must be between %d and %d, got %d")))
}

// codecRead implements codec.read(handle).
func codecRead(c *Call) (any, error) { return resourceFromHandleArg[codec](c).read(c) }

// codecCRC32 implements codec.crc32(data, previous value). It charges no extra fuel, because the charge for copying the
// request already covers the work.
func codecCRC32(c *Call) (any, error) {
	return int(crc32.Update(uint32(c.intArgInRange(1, 0, 1<<32-1, "the previous CRC-32 checksum must be between %d and %d, got %d")), crc32.IEEETable, c.Bytes(0))), nil
}
