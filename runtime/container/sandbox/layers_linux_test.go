package sandbox_test

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

var file = sandboxtest.File

func link(kind byte, name, target string) sandboxtest.Entry {
	return sandboxtest.Entry{Header: tar.Header{Typeflag: kind, Name: name, Linkname: target}}
}

// counted returns a layer that counts how often it is sent.
func counted(l sandbox.Layer) (sandbox.Layer, *atomic.Int32) {
	sent, open := new(atomic.Int32), l.Open
	l.Open = func() (io.ReadCloser, error) {
		sent.Add(1)
		return open()
	}
	return l, sent
}

func TestLayersApplyInOrder(t *testing.T) {
	c, _ := newClient(t)
	layers := []sandbox.Layer{
		sandboxtest.Layer(t, file("a/kept", "old"), file("a/deleted", ""), file("opaque/old", ""),
			link(tar.TypeLink, "a/hard", "a/kept"), link(tar.TypeSymlink, "a/soft", "/a/kept"), link(tar.TypeChar, "a/device", ""),
			link(tar.TypeSymlink, "etc/resolv.conf", "../run/resolved/resolv.conf")),
		sandboxtest.Layer(t, file("./a/kept", "new"), file("/a/.wh.deleted", ""), file("opaque/new", ""), file("opaque/.wh..wh..opq", "")),
	}
	for len(layers) < 126 { // with the probe, the most that an image can have
		layers = append(layers, sandboxtest.Layer(t, file("top", fmt.Sprint(len(layers)))))
	}
	p := sandboxtest.NewProbe(t, c, sandbox.Spec{Layers: layers}, "ls /a/*", "ls /opaque/*", "cat /a/hard", "cat /a/soft", "cat /top", "cat /etc/resolv.conf")
	wantLines(t, p.Run(), "[/a/hard /a/kept /a/soft]", "[/opaque/new]", "old", "new", "125", "nameserver 127.0.0.1")
}

func TestBadLayersAreRefused(t *testing.T) {
	c, _ := newClient(t)
	good := sandboxtest.Layer(t, file(t.TempDir(), strings.Repeat("x", 1<<20)))
	other := sandboxtest.Layer(t, file("other", ""))
	truncated := func() (io.ReadCloser, error) {
		r, err := good.Open()
		return io.NopCloser(io.LimitReader(r, 500<<10)), err
	}
	for want, l := range map[string]sandbox.Layer{
		"does not match its digest":    {Digest: good.Digest, Unpacked: good.Unpacked, Open: other.Open},
		"damaged: unexpected EOF":      {Digest: good.Digest, Unpacked: good.Unpacked, Open: truncated},
		"more than its declared":       {Digest: good.Digest, Unpacked: good.Unpacked - 1, Open: good.Open},
		"its declared 2000 bytes":      {Digest: good.Digest, Unpacked: 2000, Open: good.Open},
		"can spare only":               {Digest: good.Digest, Unpacked: 1 << 60, Open: good.Open},
		`"a/../../b" leaves the image`: sandboxtest.Layer(t, file("a/../../b", "")),
		`"hard" leaves the image`:      sandboxtest.Layer(t, link(tar.TypeLink, "hard", "../b")),
	} {
		wantError(t, c.Unpack(t.Context(), []sandbox.Layer{l}), want)
	}
	unreadable, diskErr := good, errors.New("bad sector")
	unreadable.Open = func() (io.ReadCloser, error) { return io.NopCloser(iotest.ErrReader(diskErr)), nil }
	if err := c.Unpack(t.Context(), []sandbox.Layer{unreadable}); !errors.Is(err, diskErr) {
		t.Errorf("error = %v, want the reader's", err)
	}

	good, sent := counted(good)
	var clients errgroup.Group
	for range 4 {
		clients.Go(func() error { return c.Unpack(t.Context(), []sandbox.Layer{good}) })
	}
	must(t, clients.Wait())
	if sent.Load() != 1 {
		t.Errorf("after the failures, four clients sent the layer %d times, want once", sent.Load())
	}
}

func TestLinksInALayerStayInTheImage(t *testing.T) {
	c, _ := newClient(t)
	outside := t.TempDir()
	layer := sandboxtest.Layer(t, file(outside+"/", ""), link(tar.TypeSymlink, "link", outside), file("link/file", "inside"))
	wantLines(t, sandboxtest.NewProbe(t, c, sandbox.Spec{Layers: []sandbox.Layer{layer}}, "cat "+outside+"/file").Run(), "inside")
	if entries, err := os.ReadDir(outside); err != nil || len(entries) > 0 {
		t.Errorf("the host's directory has %v, %v", entries, err)
	}
}
