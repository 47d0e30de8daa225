package restore

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// maxDumpPartBytes matches the limit of the backup format.
const maxDumpPartBytes = 64 << 20

// startPipedRequest runs a request whose body the caller writes. Writes fail once the request has ended.
func startPipedRequest(send func(body io.Reader) error) (*io.PipeWriter, <-chan error) {
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		defer r.Close()
		done <- send(r)
	}()
	return w, done
}

// meter returns the writer that counts the bytes of an upload.
func (s *Source) meter(what string, size int64) io.Writer {
	if s.Meter == nil {
		return io.Discard
	}
	return s.Meter("sending "+what, size)
}

// sendArchive copies through a pipe, because a transport may keep reading a request body after it has returned.
func sendArchive(ctx context.Context, c *admin.Client, function string, d perigee.Digest, size int64, archive io.Reader) error {
	w, done := startPipedRequest(func(body io.Reader) error { return c.RestoreBundle(ctx, function, d, size, body) })
	_, err := io.Copy(w, archive)
	w.CloseWithError(err)
	return <-done
}

// stateUpload is a state dump that is being sent to a node.
type stateUpload struct {
	function string
	body     *io.PipeWriter
	done     <-chan error
	meter    io.Writer
}

// startStateUpload starts to send a group of the backup with a request that takes a dump.
func (s *Source) startStateUpload(function string, send func(dump io.Reader) error) *stateUpload {
	size := max(s.Backup.StateBytes(function), s.rebuiltBytes[function])
	w, done := startPipedRequest(func(body io.Reader) error { return send(sizedDump{body, size}) })
	return &stateUpload{function, w, done, s.meter("the data of "+function, 0)}
}

// sizedDump lets a node check its room before it receives a dump.
type sizedDump struct {
	io.Reader
	size int64
}

func (d sizedDump) Size() int64 { return d.size }

// write sends one part. If that fails, finish reports the reason.
func (u *stateUpload) write(part []byte) {
	_, _ = u.body.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(part))), part...))
	_, _ = u.meter.Write(part)
}

// finish commits the upload, or aborts it if cause is not nil.
func (u *stateUpload) finish(cause error) error {
	if cause == nil {
		u.write(nil)
	}
	u.body.CloseWithError(cause)
	return <-u.done
}

// ResetState assigns a primary with empty buckets to a function whose state is missing.
func ResetState(ctx context.Context, c *admin.Client, function string) error {
	endMarker := binary.BigEndian.AppendUint32(nil, 0)
	return c.RestoreState(ctx, function, bytes.NewBuffer(endMarker))
}

// ReadDumpPart reads the next part of an upload. It returns io.EOF only at the end marker, so that a truncated upload is
// never taken for a complete one.
func ReadDumpPart(r io.Reader) ([]byte, error) {
	var size uint32
	switch err := binary.Read(r, binary.BigEndian, &size); {
	case err != nil:
		return nil, fmt.Errorf("incomplete state upload: %v", err)
	case size == 0:
		return nil, io.EOF
	case size > maxDumpPartBytes:
		return nil, fmt.Errorf("invalid state upload: a part has %d bytes, the limit is %d", size, maxDumpPartBytes)
	}
	part := make([]byte, size)
	if _, err := io.ReadFull(r, part); err != nil {
		return nil, fmt.Errorf("incomplete state upload: %v", err)
	}
	return part, nil
}
