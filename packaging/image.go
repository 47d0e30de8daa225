package main

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// imageUser is the user and group ID of the container's process. Distroless images use the same number.
const imageUser = 65532

// writeImage writes the image as an OCI layout in a tar file. Like the output of `docker save`, the file also has a
// manifest.json, without which older versions of Docker cannot load it.
func (b build) writeImage(w io.Writer) error {
	image, err := b.image()
	if err != nil {
		return err
	}
	dir := filepath.Join(b.workDir, "image")
	path, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	tag := "perigee:" + b.fileVersion()
	err = path.AppendImage(image, layout.WithPlatform(v1.Platform{OS: b.os, Architecture: b.arch}), layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": b.fileVersion(),
		"io.containerd.image.name":          "docker.io/library/" + tag,
	}))
	if err != nil {
		return err
	}
	m, err := image.Manifest()
	if err != nil {
		return err
	}
	blob := func(d v1.Descriptor) string { return "blobs/sha256/" + d.Digest.Hex }
	dockerManifest, err := json.Marshal(tarball.Manifest{{
		Config:   blob(m.Config),
		RepoTags: []string{tag},
		Layers:   []string{blob(m.Layers[0])},
	}})
	if err != nil {
		return err
	}
	entries := []entry{{name: "manifest.json", mode: 0o644, data: dockerManifest}}
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
		case e.IsDir():
			entries = append(entries, entry{name: name + "/", mode: 0o755})
		default:
			entries = append(entries, entry{name: name, mode: 0o644, source: filepath.Join(dir, name)})
		}
		return err
	})
	if err != nil {
		return err
	}
	return b.writeTar(w, entries)
}

// image returns an image with one layer and no base, whose process keeps all of its files in /data.
func (b build) image() (v1.Image, error) {
	var files bytes.Buffer
	err := b.writeTarGz(&files, []entry{
		{name: "data/", mode: 0o700, owner: imageUser},
		{name: "etc/", mode: 0o755},
		{name: "etc/group", mode: 0o644, data: fmt.Appendf(nil, "root:x:0:\nperigee:x:%d:\n", imageUser)},
		{
			name: "etc/passwd",
			mode: 0o644,
			data: fmt.Appendf(nil, "root:x:0:0::/:/sbin/nologin\nperigee:x:%d:%[1]d::/data:/sbin/nologin\n", imageUser),
		},
		{name: "etc/ssl/", mode: 0o755},
		{name: "etc/ssl/certs/", mode: 0o755},
		{name: "etc/ssl/certs/ca-certificates.crt", mode: 0o644, data: rootCertificates()},
		{name: "tmp/", mode: 0o1777},
		{name: "usr/", mode: 0o755},
		{name: "usr/bin/", mode: 0o755},
		{name: "usr/bin/perigee", mode: 0o755, source: b.binary()},
		{name: "usr/share/", mode: 0o755},
		{name: "usr/share/doc/", mode: 0o755},
		{name: "usr/share/doc/perigee/", mode: 0o755},
		{name: "usr/share/doc/perigee/LICENSE", mode: 0o644, source: "LICENSE"},
	})
	if err != nil {
		return nil, err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(files.Bytes())), nil
	}, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	created := v1.Time{Time: b.time}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err = mutate.ConfigFile(image, &v1.ConfigFile{
		OS:           b.os,
		Architecture: b.arch,
		Created:      created,
		RootFS:       v1.RootFS{Type: "layers"},
		Config: v1.Config{
			User:         fmt.Sprintf("%d:%[1]d", imageUser), // numeric, so that Kubernetes can verify runAsNonRoot
			Entrypoint:   []string{"/usr/bin/perigee"},
			Cmd:          []string{"node", "run"},
			Env:          []string{"PATH=/usr/bin", "HOME=/data"},
			WorkingDir:   "/data",
			Volumes:      map[string]struct{}{"/data": {}},
			ExposedPorts: map[string]struct{}{"443/tcp": {}, "443/udp": {}, "7443/tcp": {}, "7443/udp": {}},
			Labels: map[string]string{
				"org.opencontainers.image.title":       "perigee",
				"org.opencontainers.image.description": description,
				"org.opencontainers.image.source":      homepage,
				"org.opencontainers.image.licenses":    "Apache-2.0",
				"org.opencontainers.image.version":     b.fileVersion(),
				"org.opencontainers.image.revision":    b.commit,
			},
		},
	})
	if err != nil {
		return nil, err
	}
	return mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: created, CreatedBy: "make release"}})
}

// rootCertificates returns Mozilla's root CAs in PEM format. They come from a pinned module instead of the build
// machine. A root that Mozilla trusts only with restrictions is left out, because PEM cannot express them.
func rootCertificates() (text []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}
