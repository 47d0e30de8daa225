package blob

import (
	"bytes"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"net/http"
	"strings"
)

var checksumAlgorithms = map[string]func() hash.Hash{
	"md5": md5.New, "sha1": sha1.New, "sha256": sha256.New, "sha384": sha512.New384, "sha512": sha512.New,
}

// verifiedBody checks the length and the checksums of an upload. It holds the last bytes back until all is well, so even a
// service that knows the length cannot store a wrong body.
type verifiedBody struct {
	body      io.Reader
	left      int64 // -1 if the length is unknown
	checksums map[string]string
	hashes    map[string]hash.Hash
	beforeEnd func() error // optional
	err       error
}

// verify wraps a body. It changes checksums to lower case.
func verify(body io.Reader, size int64, checksums map[string]string) (*verifiedBody, error) {
	v := &verifiedBody{body: body, left: size, checksums: checksums, hashes: map[string]hash.Hash{}}
	for name, sum := range checksums {
		algorithm := checksumAlgorithms[name]
		if algorithm == nil {
			return nil, invalid("unknown checksum %.20q: use md5, sha1, sha256, sha384 or sha512", name)
		}
		v.hashes[name], checksums[name] = algorithm(), strings.ToLower(sum)
		if raw, err := hex.DecodeString(sum); err != nil || len(raw) != v.hashes[name].Size() {
			return nil, invalid("invalid %s checksum: expected %d hexadecimal digits", name, 2*v.hashes[name].Size())
		}
	}
	return v, nil
}

func (v *verifiedBody) Read(p []byte) (n int, err error) {
	if v.err != nil {
		return 0, v.err
	}
	if v.left != 0 {
		if v.left > 0 && int64(len(p)) > v.left {
			p = p[:v.left]
		}
		n, err = v.body.Read(p)
	}
	for _, h := range v.hashes {
		h.Write(p[:n])
	}
	if v.left > 0 {
		v.left -= int64(n)
	}
	if v.left == 0 && err == nil {
		if _, err = io.ReadFull(v.body, make([]byte, 1)); err == nil {
			v.err = invalid("the body is longer than its Content-Length, so nothing was written")
			return 0, v.err
		}
	}
	switch {
	case err == nil:
		return n, nil
	case err != io.EOF:
		v.err = bodyError{invalid("the body is incomplete, so nothing was written: %v", err), err}
	case v.left > 0:
		v.err = invalid("the body is shorter than its Content-Length, so nothing was written")
	default:
		if v.err = v.finish(); v.err == nil {
			v.err = io.EOF
			return n, io.EOF
		}
	}
	return 0, v.err
}

// bodyError lets the caller of a write recognize the error of its own reader.
type bodyError struct{ refusal, cause error }

func (e bodyError) Error() string   { return e.refusal.Error() }
func (e bodyError) Unwrap() []error { return []error{e.refusal, e.cause} }

func (v *verifiedBody) finish() error {
	for name, h := range v.hashes {
		if sum := hex.EncodeToString(h.Sum(nil)); sum != v.checksums[name] {
			return &Error{http.StatusBadRequest, codeBadDigest, fmt.Sprintf("the %s checksum of the body is %s and not %s, so nothing was written", name, sum, v.checksums[name])}
		}
	}
	if v.beforeEnd != nil {
		return v.beforeEnd()
	}
	return nil
}

// readUpTo reads limit bytes, or fewer at the end of the body. size is the expected number of bytes, or -1. A client that
// has sent little so far takes little memory.
func readUpTo(body io.Reader, limit int, size int64, buffer []byte) (data []byte, end bool, err error) {
	if buffer == nil && size >= 0 {
		buffer = make([]byte, 0, min(int64(limit), size, 1<<20)+bytes.MinRead)
	}
	b := bytes.NewBuffer(buffer[:0])
	n, err := b.ReadFrom(io.LimitReader(body, int64(limit)))
	return b.Bytes(), n < int64(limit), err
}
