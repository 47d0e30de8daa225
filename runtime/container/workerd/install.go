package workerd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

const (
	// PinnedVersion is the version of workerd with which this release is tested.
	PinnedVersion = "1.20270101.1"

	// DefaultRegistry is where the makers of workerd publish it.
	DefaultRegistry = "https://registry.npmjs.org"

	maxPackageBytes = 512 << 20
	downloadTimeout = 30 * time.Minute
)

// pinnedPackages has the output of `npm view @cloudflare/NAME@VERSION dist.integrity` for each system.
var pinnedPackages = map[string]Package{
	"linux/amd64":  {"workerd-linux-64", PinnedVersion, "sha512-eaGzrwrSu5cyheX8LfOhHhEXX987i5PsKqj6U1jALPylwmZ65ThG4YakxLTSHLPAcJQsDE+cTiQWcg4k5zoyOA=="},
	"linux/arm64":  {"workerd-linux-arm64", PinnedVersion, "sha512-Q9BqrZI2yUSMaTOaeajsrh8KRaCQ8lMxdOp24ITfE5LLotx+dgW8VQXhk/Yd+EgRdEtSfbwVeIOMxDwWWBg1ew=="},
	"darwin/amd64": {"workerd-darwin-64", PinnedVersion, "sha512-gBDU9Ykt2k+9AW8OWewBI4vzk2Ju96vywMIWlttfZFHfn696GjNUvT3fh1/bsmFMotiGrrVxn/uLElkoP8zvYQ=="},
	"darwin/arm64": {"workerd-darwin-arm64", PinnedVersion, "sha512-f+zMeWC0FcMXL8fegpVkyAoCs5h/klfjpM2XVmOlNtXZ7GACqJWrA4jFji7o6JgHWTdaPpIWmOejWRpho10ATw=="},
}

// Package is an npm package with workerd for one system.
type Package struct {
	Name      string // without the scope
	Version   string
	Integrity string // the hash of the archive, in npm's notation
}

// PinnedPackage returns the package for this machine.
func PinnedPackage() (Package, error) {
	system := runtime.GOOS + "/" + runtime.GOARCH
	p, ok := pinnedPackages[system]
	if !ok {
		return p, fmt.Errorf("there is no workerd for %s: use Linux or macOS on amd64 or arm64", system)
	}
	return p, nil
}

// String returns the package in the form that npm's commands take.
func (p Package) String() string { return "@cloudflare/" + p.Name + "@" + p.Version }

// Download requests the package's archive from an npm registry.
func (p Package) Download(ctx context.Context, registry string) (io.ReadCloser, error) {
	url := fmt.Sprintf("%s/@cloudflare/%s/-/%[2]s-%s.tgz", strings.TrimRight(registry, "/"), p.Name, p.Version)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}

	resp, err := (&http.Client{Timeout: downloadTimeout}).Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("GET %s: %s", req.URL.Redacted(), resp.Status)
	}
	return resp.Body, nil
}

// Install checks the package's archive, and replaces the file at path with its workerd. After an error, that file is unchanged.
func (p Package) Install(archive io.Reader, path string) (release string, err error) {
	content, err := io.ReadAll(io.LimitReader(archive, maxPackageBytes))
	if err != nil {
		return "", fmt.Errorf("read %s: %w", p, err)
	}
	if got := integrityOf(content); got != p.Integrity {
		return "", fmt.Errorf("the archive is damaged or is not %s: its hash is %s instead of %s; `npm pack %[1]s` downloads the right one", p, got, p.Integrity)
	}

	dir := filepath.Dir(path)
	if err := makePublicDir(dir); err != nil {
		return "", err
	}
	staged, err := os.CreateTemp(dir, osfile.TempPrefix+"workerd-")
	if err != nil {
		return "", err
	}
	defer os.Remove(staged.Name())

	if err := errors.Join(extract(staged, content), staged.Chmod(0o755), staged.Sync(), staged.Close()); err != nil {
		return "", fmt.Errorf("unpack %s: %w", p, err)
	}
	release, err = releaseOf(staged.Name())
	if err != nil {
		return "", err
	}

	if err := os.Rename(staged.Name(), path); err != nil {
		return "", err
	}
	return release, osfile.SyncDir(dir)
}

func integrityOf(content []byte) string {
	sum := sha512.Sum512(content)
	return "sha512-" + base64.StdEncoding.EncodeToString(sum[:])
}

// makePublicDir creates a missing directory so that the node's user can read it, whatever the umask is.
func makePublicDir(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}

func extract(w io.Writer, archive []byte) error {
	plain, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return err
	}

	for entries := tar.NewReader(plain); ; {
		h, err := entries.Next()
		if err != nil {
			return fmt.Errorf("find bin/workerd: %w", err)
		}
		if h.Name == "package/bin/workerd" {
			_, err := io.Copy(w, entries)
			return err
		}
	}
}
