package worker

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/transfer"
)

// onRead is an empty reader with a side effect.
type onRead func()

func (f onRead) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

func TestRunningUploadStopsWhenNewRulesExcludeTheNode(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	p := s.pack("shop", guest("hi"), perigee.Policy{})
	rev, _, _ := s.sign(p)

	var wire bytes.Buffer
	difference, err := transfer.Compare(t.Context(), p.Archive, 0, p.Archive.Size)
	if err == nil {
		err = difference.Encode(&wire)
	}
	if err != nil {
		t.Fatal(err)
	}

	exclude := onRead(func() { s.declare(s.pack("shop", guest("hi"), perigee.Policy{Residency: []string{"wdc"}})) })
	err = s.rep.TakeUpload(t.Context(), rev, 0, nil, io.MultiReader(exclude, &wire))
	if err == nil || !strings.Contains(err.Error(), "changed during the upload") {
		t.Errorf("got %v, want the upload to stop", err)
	}
	if uploads, err := s.store.Uploads(); err != nil || len(uploads) != 1 || uploads[0].Size > 0 {
		t.Errorf("got %v, %v, want one empty upload", uploads, err)
	}
}
