package bundle

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// sliceStream reads a layer in the format of a partial download, so that its receiver can verify and keep each slice.
type sliceStream struct {
	content io.Reader
	size    int64
	tree    []byte
	next    int
	unread  bytes.Buffer
}

// NewSliceStream returns the input for Partial.AddStream, beginning with a slice. It first reads and verifies the whole layer.
func NewSliceStream(content io.ReadSeeker, l perigee.Layer, first int) (io.Reader, error) {
	size := int64(l.Size)
	tree, got, err := digest.Tree(io.LimitReader(content, size), size)
	if err != nil {
		return nil, err
	}
	if got != l.Digest {
		return nil, fmt.Errorf("the file of layer %s is damaged: deploy again", l.Digest.Short())
	}
	_, err = content.Seek(int64(first)*digest.SliceSize, io.SeekStart)
	return &sliceStream{content: content, size: size, tree: tree, next: first}, err
}

func (s *sliceStream) Read(b []byte) (int, error) {
	if s.unread.Len() == 0 && s.next < digest.SliceCount(s.size) {
		_, length := digest.SliceRange(s.size, s.next)
		slice := make([]byte, length)
		if _, err := io.ReadFull(s.content, slice); err != nil {
			return 0, err
		}
		sealed, err := digest.SliceWithProof(slice, s.tree, s.next)
		if err != nil {
			return 0, err
		}
		s.unread.Write(encodeSliceEntry(s.next, sealed))
		s.next++
	}
	return s.unread.Read(b)
}

func encodeSliceEntry(i int, sealed []byte) []byte {
	entry := binary.LittleEndian.AppendUint32(make([]byte, 0, entryHeaderSize+len(sealed)), uint32(i))
	return append(binary.LittleEndian.AppendUint32(entry, uint32(len(sealed))), sealed...)
}

// AddStream adds slices in ascending order until r ends. After an error, those before it remain.
func (p *Partial) AddStream(ctx context.Context, r io.Reader) error {
	r = contextReader{ctx, r}
	buffer := make([]byte, digest.MaxSliceWithProof)
	for next := 0; ; {
		_, err := io.ReadFull(r, buffer[:entryHeaderSize])
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		i, length := int(binary.LittleEndian.Uint32(buffer)), int(binary.LittleEndian.Uint32(buffer[4:]))
		if i < next || i >= p.SliceCount() || length > len(buffer) {
			return fmt.Errorf("unexpected slice %d with %d bytes", i, length)
		}
		if _, err := io.ReadFull(r, buffer[:length]); err != nil {
			return err
		}
		if err := p.Add(i, buffer[:length]); err != nil {
			return err
		}
		next = i + 1
	}
}

// FirstMissing returns the index of the first slice that has not arrived, or SliceCount.
func (p *Partial) FirstMissing() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := 0; ; i++ {
		if _, ok := p.extentBySlice[i]; !ok {
			return i
		}
	}
}
