package workerd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// These paths are inside the sandbox.
const (
	sandboxPath      = "/workerd"
	certificatesPath = "/etc/ssl/certs/ca-certificates.crt"
)

// loadedLibrary matches a path in the dynamic loader's list, which ldd also prints.
var loadedLibrary = regexp.MustCompile(`(/\S+) \(0x`)

// layerFiles has the contents of a layer by path.
type layerFiles map[string]*io.SectionReader

// openBaseLayer opens the files that workerd needs. Hashing them takes a while, so that waits for the first call of the result.
func openBaseLayer(executable string) (func() (sandbox.Layer, error), error) {
	libraries, err := printVersion(executable, "LD_TRACE_LOADED_OBJECTS=1")
	if err != nil {
		return nil, fmt.Errorf("list its libraries: %w", err)
	}
	certificates, err := findCertificates(os.Stat)
	if err != nil {
		return nil, err
	}

	sources := map[string]string{sandboxPath: executable, certificatesPath: certificates}
	for _, match := range loadedLibrary.FindAllStringSubmatch(string(libraries), -1) {
		sources[match[1]] = match[1]
	}

	files := layerFiles{}
	for name, source := range sources {
		f, err := os.Open(source) // it is closed once the layer is unreachable
		if err != nil {
			return nil, err
		}
		info, err := f.Stat()
		if err != nil {
			return nil, err
		}
		files[name] = io.NewSectionReader(f, 0, info.Size())
	}
	return sync.OnceValues(files.layer), nil
}

// findCertificates returns the machine's root certificates, which workerd needs for TLS on TCP sockets.
func findCertificates(stat func(string) (fs.FileInfo, error)) (string, error) {
	paths := []string{
		os.Getenv("SSL_CERT_FILE"),
		certificatesPath,
		"/etc/pki/tls/certs/ca-bundle.crt",
		"/etc/ssl/ca-bundle.pem",
		"/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", // the only one since Fedora 44
		"/etc/ssl/cert.pem",
	}
	for _, path := range paths {
		if _, err := stat(path); err == nil {
			return path, nil
		}
	}
	return "", errors.New("the machine has no root certificates: install the package ca-certificates")
}

// ProgramLayer returns a layer with a function's modules and configuration.
func ProgramLayer(program fs.FS) (sandbox.Layer, error) {
	files := layerFiles{}
	err := fs.WalkDir(program, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(program, name)
		files[name] = io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))
		return err
	})
	if err != nil {
		return sandbox.Layer{}, err
	}
	return files.layer()
}

// layer stores no archive. It writes the same bytes again if the sandbox service asks for them.
func (files layerFiles) layer() (sandbox.Layer, error) {
	hash := digest.New()
	if err := files.writeArchive(hash); err != nil {
		return sandbox.Layer{}, err
	}

	const entryOverhead = 4 << 10 // an upper bound for tar's headers and padding
	var size int64
	for _, content := range files {
		size += content.Size() + entryOverhead
	}

	open := func() (io.ReadCloser, error) {
		r, w := io.Pipe()
		go func() { w.CloseWithError(files.writeArchive(w)) }()
		return r, nil
	}
	return sandbox.Layer{Digest: digest.FromHash(hash), Unpacked: size, Open: open}, nil
}

func (files layerFiles) writeArchive(w io.Writer) error {
	framed, _ := gzip.NewWriterLevel(w, gzip.NoCompression) // the archive never leaves the machine
	archive := tar.NewWriter(framed)

	for _, name := range slices.Sorted(maps.Keys(files)) {
		content := io.NewSectionReader(files[name].Outer())
		if err := archive.WriteHeader(&tar.Header{Name: strings.TrimPrefix(name, "/"), Mode: 0o555, Size: content.Size()}); err != nil {
			return err
		}
		if _, err := io.Copy(archive, content); err != nil {
			return fmt.Errorf("pack %s: %w", name, err)
		}
	}
	return errors.Join(archive.Close(), framed.Close())
}
