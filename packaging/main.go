// Packaging builds the release files: an archive and an SBOM for each system, a Debian package and an OCI image for
// each Linux system, and their checksums. Run it with `make release`.
//
// It is a separate module, so that the packaging libraries are not dependencies of Perigee.
//
// The files depend only on the commit and the Go version. Every timestamp in them is the commit's time.
package main

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"
)

const (
	homepage     = "https://github.com/perigee-edge/perigee"
	description  = "Edge-distributed function gateway"
	maintainer   = "The Perigee authors <perigee-edge@users.noreply.github.com>"
	checksumFile = "SHA256SUMS"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("release: ")
	root := flag.String("root", "..", "`directory` of the repository")
	out := flag.String("out", "dist", "output `directory`, relative to the repository")
	flag.Parse()
	if err := os.Chdir(*root); err != nil {
		log.Fatal(err)
	}
	if err := release(*out, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

// release writes the files for systems such as "linux/amd64", and removes those of an earlier run.
func release(out string, systems []string) error {
	if len(systems) == 0 {
		return errors.New("no system given: name at least one, such as linux/amd64")
	}
	v, err := readVersion()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	for _, old := range append(releaseFiles(out), filepath.Join(out, checksumFile)) {
		if err := os.RemoveAll(old); err != nil {
			return err
		}
	}
	manualDir, err := os.MkdirTemp("", "perigee-manual-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(manualDir)
	if err := writeManual(manualDir, v); err != nil {
		return err
	}
	for _, system := range systems {
		if err := releaseSystem(out, build{version: v, manualDir: manualDir}, system); err != nil {
			return fmt.Errorf("%s: %w", system, err)
		}
	}
	return writeChecksums(out)
}

func releaseFiles(out string) []string {
	files, _ := filepath.Glob(filepath.Join(out, "perigee_*")) // an invalid pattern matches nothing
	return files
}

// build is the compiled program for one system.
type build struct {
	version
	os, arch  string // "" = this machine
	workDir   string // temporary directory that contains the binary
	manualDir string // temporary directory with the files of writeManual
}

func (b build) binary() string {
	if cmp.Or(b.os, runtime.GOOS) == "windows" {
		return filepath.Join(b.workDir, "perigee.exe")
	}
	return filepath.Join(b.workDir, "perigee")
}

func (b build) name() string { return fmt.Sprintf("perigee_%s_%s_%s", b.fileVersion(), b.os, b.arch) }

func releaseSystem(out string, b build, system string) (err error) {
	if b.os, b.arch, _ = strings.Cut(system, "/"); b.os == "" || b.arch == "" {
		return errors.New("invalid system: expected OS/ARCH, such as linux/amd64")
	}
	if b.workDir, err = os.MkdirTemp("", "perigee-release-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.workDir)
	if err := b.compile(); err != nil {
		return err
	}
	formats := map[string]func(io.Writer) error{b.archiveSuffix(): b.writeArchive, ".cdx.json": b.writeSBOM}
	if b.os == "linux" {
		formats[".deb"], formats[".oci.tar"] = b.writeDeb, b.writeImage
	}
	var g errgroup.Group
	for suffix, write := range formats {
		g.Go(func() error { return createFile(filepath.Join(out, b.name()+suffix), write) })
	}
	return g.Wait()
}

// compile builds the binary with the flags of `make build`, so that both share Go's build cache. They replace the user's
// GOFLAGS, which would change the files.
func (b build) compile() error {
	flags, err := os.ReadFile(".goflags")
	if err != nil {
		return err
	}

	cmd := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w -X main.commit="+b.commit, "-o", b.binary(), "./cmd/perigee")
	cmd.Env = append(os.Environ(), "GOFLAGS="+strings.TrimSpace(string(flags)), "CGO_ENABLED=0", "GOOS="+b.os, "GOARCH="+b.arch, "GOAMD64=v1", "GOARM64=v8.0")
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	return cmd.Run()
}

func createFile(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Close()); err != nil {
		os.Remove(path)
		return fmt.Errorf("write %s: %w", path, err)
	}
	fmt.Println(path)
	return nil
}

// writeChecksums lists the release files in the format of sha256sum.
func writeChecksums(out string) error {
	return createFile(filepath.Join(out, checksumFile), func(w io.Writer) error {
		for _, path := range releaseFiles(out) {
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			if _, err := fmt.Fprintf(w, "%x  %s\n", sha256.Sum256(data), filepath.Base(path)); err != nil {
				return err
			}
		}
		return nil
	})
}
