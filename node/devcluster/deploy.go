package devcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/admin"
)

// PassThroughModule is an http-wasm handler whose handle_request is `i64.const 1`, which calls the next handler.
const PassThroughModule = "\x00asm\x01\x00\x00\x00" +
	"\x01\x0a\x02\x60\x00\x01\x7e\x60\x02\x7f\x7f\x00" + // types: func() i64; func(i32, i32)
	"\x03\x03\x02\x00\x01" + // two functions
	"\x05\x03\x01\x00\x01" + // a page of memory
	"\x07\x2d\x03\x06memory\x02\x00\x0ehandle_request\x00\x00\x0fhandle_response\x00\x01" +
	"\x0a\x09\x02\x04\x00\x42\x01\x0b\x02\x00\x0b"

// Deploy deploys a module, which the manifest must name "f.wasm", and waits until it is serving.
func (f *Cluster) Deploy(ctx context.Context, manifest, module string) error {
	dir, err := os.MkdirTemp(f.cfg.Dir, "deploy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "f.wasm"), []byte(module), 0o600), os.WriteFile(filepath.Join(dir, bundle.ManifestName), []byte(manifest), 0o600)); err != nil {
		return err
	}
	m, err := bundle.LoadManifest(dir)
	if err != nil {
		return err
	}
	archive, err := bundle.Pack(dir, m)
	if err != nil {
		return err
	}
	body := archive.Open()
	defer body.Close()
	d, err := f.Operator().Deploy(ctx, m, archive.Digest, perigee.Bytes(archive.Size), body, func(admin.DeployEvent) {})
	if err != nil {
		return err
	}
	for {
		s, _, err := f.Operator().Function(ctx, m.Name)
		if err != nil || (s.Live.ID == d.Revision && s.Ready()) {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}
