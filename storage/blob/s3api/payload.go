package s3api

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/storage/blob"
)

const (
	headerPayloadHash = "X-Amz-Content-Sha256"
	headerMD5         = "Content-Md5"
	checksumPrefix    = "X-Amz-Checksum-"
	unsignedPayload   = "UNSIGNED-PAYLOAD"

	maxXMLBytes     = 8 << 20 // enough for maxKeys keys of escaped characters
	maxXMLTags      = 200_000 // enough for 10,000 parts with their checksums
	maxTrailerLines = 16
	// maxDiscardedBytes exceeds the parts that SDKs send. The sender of a larger body may only see its connection end.
	maxDiscardedBytes = 256 << 20
)

var crc64NVME = crc64.MakeTable(0x9a6c9329ac4bc9b5)

var checksumAlgorithms = map[string]func() hash.Hash{
	checksumPrefix + "Crc32":     func() hash.Hash { return crc32.NewIEEE() },
	checksumPrefix + "Crc32c":    func() hash.Hash { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) },
	checksumPrefix + "Crc64nvme": func() hash.Hash { return crc64.New(crc64NVME) },
	checksumPrefix + "Md5":       md5.New,
	checksumPrefix + "Sha1":      sha1.New,
	checksumPrefix + "Sha256":    sha256.New,
	checksumPrefix + "Sha512":    sha512.New,
}

// payload is the decoded body of a request. It ends with an error instead of io.EOF if a checksum is wrong, so that the store
// publishes nothing.
type payload struct {
	body    io.Reader
	size    int64                // -1 if it is unknown
	hashes  map[string]hash.Hash // by the name of the header or trailer that has the sum
	header  http.Header
	trailer http.Header
}

func newPayload(r *http.Request) (*payload, error) {
	p := &payload{hashes: map[string]hash.Hash{}, header: r.Header, trailer: http.Header{}}
	p.body, p.size = blob.BodyOf(r)
	switch digest := r.Header.Get(headerPayloadHash); {
	case strings.HasPrefix(digest, "STREAMING-"), strings.Contains(strings.ToLower(r.Header.Get("Content-Encoding")), "aws-chunked"):
		size, err := strconv.ParseInt(cmp.Or(r.Header.Get("X-Amz-Decoded-Content-Length"), "-1"), 10, 64)
		if err != nil || size < -1 {
			return nil, invalid("invalid X-Amz-Decoded-Content-Length")
		}
		p.body, p.size = &chunkedBody{in: bufio.NewReader(p.body), trailer: p.trailer}, size
	case digest != "" && digest != unsignedPayload:
		p.hashes[headerPayloadHash] = sha256.New()
	}
	if r.Header[headerMD5] != nil {
		sum, err := base64.StdEncoding.DecodeString(r.Header.Get(headerMD5))
		if err != nil || len(sum) != md5.Size {
			return nil, Errorf(http.StatusBadRequest, "InvalidDigest", "Content-MD5 must be 16 bytes in Base64")
		}
		p.hashes[headerMD5] = md5.New()
	}
	names := strings.Split(r.Header.Get("X-Amz-Trailer"), ",")
	names = slices.AppendSeq(names, maps.Keys(r.Header))
	for _, name := range names {
		name = http.CanonicalHeaderKey(strings.TrimSpace(name))
		algorithm, isChecksum := strings.CutPrefix(name, checksumPrefix)
		if newHash := checksumAlgorithms[name]; newHash != nil {
			p.hashes[name] = newHash()
		} else if isChecksum && !slices.Contains([]string{"Algorithm", "Mode", "Type"}, algorithm) {
			return nil, notImplemented("the checksum %.40s: use CRC32", algorithm)
		}
	}
	return p, nil
}

func (p *payload) Read(b []byte) (int, error) {
	n, err := p.body.Read(b)
	for _, h := range p.hashes {
		h.Write(b[:n])
	}
	switch {
	case err == io.EOF:
		err = cmp.Or(p.verify(), err)
	case err != nil:
		err = Errorf(http.StatusBadRequest, "IncompleteBody", "the body is incomplete, so nothing was written: %v", err)
	}
	return n, err
}

func (p *payload) verify() error {
	for name, h := range p.hashes {
		got, want, code := base64.StdEncoding.EncodeToString(h.Sum(nil)), cmp.Or(p.header.Get(name), p.trailer.Get(name)), "BadDigest"
		if name == headerPayloadHash {
			got, want, code = hex.EncodeToString(h.Sum(nil)), strings.ToLower(want), "XAmzContentSHA256Mismatch"
		}
		if got != want {
			return Errorf(http.StatusBadRequest, code, "%s is %.100q, but that of the body is %q, so nothing was written", name, want, got)
		}
	}
	return nil
}

// reportChecksums repeats the verified checksums in a response. SDKs copy those of parts into their next request.
func (p *payload) reportChecksums(to http.Header) {
	for name, h := range p.hashes {
		if checksumAlgorithms[name] != nil {
			to.Set(name, base64.StdEncoding.EncodeToString(h.Sum(nil)))
		}
	}
}

func (c *call) readXML(v any) error {
	body, err := newPayload(c.Request)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(body, maxXMLBytes+1))
	if err != nil {
		return err
	}
	if len(text) > maxXMLBytes || bytes.Count(text, []byte("<")) > maxXMLTags {
		return Errorf(http.StatusBadRequest, "MaxMessageLengthExceeded", "the XML has more than %d MiB or %d tags", maxXMLBytes>>20, maxXMLTags)
	}
	if err := xml.Unmarshal(text, v); err != nil {
		return Errorf(http.StatusBadRequest, "MalformedXML", "invalid XML: %.200v", err)
	}
	return nil
}

// ShareBody replaces the body of a request, and returns a function that takes its rest away from other readers and discards
// it. That must precede an error response, because clients such as boto3 read none until they have sent everything.
func ShareBody(r *http.Request) (discard func()) {
	if r.Body == nil || r.Body == http.NoBody {
		return func() {}
	}
	shared := &sharedBody{body: r.Body}
	r.Body = io.NopCloser(shared)
	return shared.discard
}

type sharedBody struct {
	mu        sync.Mutex // held during a read; a transport may still read after its request has failed
	body      io.Reader
	discarded bool
}

func (b *sharedBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.discarded {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.body.Read(p)
}

func (b *sharedBody) discard() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.discarded = true
	_, _ = io.CopyN(io.Discard, b.body, maxDiscardedBytes) // the request has failed already
}

// chunkedBody decodes the content coding aws-chunked. It ignores the signatures of the chunks.
type chunkedBody struct {
	in      *bufio.Reader
	trailer http.Header // it is filled before io.EOF is returned
	left    uint64      // the rest of the current chunk
	started bool
	err     error
}

func (c *chunkedBody) Read(p []byte) (n int, _ error) {
	if c.err == nil && c.left == 0 {
		c.err = c.nextChunk()
	}
	if c.err != nil {
		return 0, c.err
	}
	n, c.err = c.in.Read(p[:min(uint64(len(p)), c.left)])
	c.left -= uint64(n)
	if c.err == io.EOF {
		c.err = io.ErrUnexpectedEOF
	}
	return n, c.err
}

func (c *chunkedBody) nextChunk() error {
	if c.started {
		if rest, err := c.line(); err != nil || rest != "" {
			return errors.New("a chunk does not end at its size")
		}
	}
	c.started = true
	line, errLine := c.line()
	size, _, _ := strings.Cut(line, ";")
	left, err := strconv.ParseUint(size, 16, 62)
	if errLine != nil || err != nil {
		return errors.New("the size of a chunk is missing or invalid")
	}
	if left > 0 {
		c.left = left
		return nil
	}
	for range maxTrailerLines { // clients differ in their empty lines
		line, err := c.line()
		if name, value, ok := strings.Cut(line, ":"); ok {
			c.trailer.Set(name, strings.TrimSpace(value))
		} else if line != "" {
			break
		}
		if err != nil {
			return err
		}
	}
	return errors.New("there is data after the last chunk")
}

func (c *chunkedBody) line() (string, error) {
	line, err := c.in.ReadSlice('\n') // the buffer limits its length
	return strings.TrimRight(string(line), "\r\n"), err
}
