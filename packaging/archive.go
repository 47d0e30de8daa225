package main

import (
	"archive/tar"
	"archive/zip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/gzip"
)

// entry is a file in an archive, or a directory if its name ends with a slash.
type entry struct {
	name   string
	mode   int64
	owner  int    // user and group ID
	source string // path of the file with the content; "" = data
	data   []byte
}

func (b build) archiveSuffix() string {
	if b.os == "windows" {
		return ".zip"
	}
	return ".tar.gz"
}

// writeArchive writes the tar.gz or zip file, which unpacks into a directory of the same name.
func (b build) writeArchive(w io.Writer) error {
	dir := b.name() + "/"
	entries := []entry{
		{name: dir, mode: 0o755},
		{name: dir + filepath.Base(b.binary()), mode: 0o755, source: b.binary()},
		{name: dir + "LICENSE", mode: 0o644, source: "LICENSE"},
		{name: dir + "README.md", mode: 0o644, source: "README.md"},
		{name: dir + "CHANGELOG.md", mode: 0o644, source: "CHANGELOG.md"},
	}
	if b.os != "windows" {
		for _, name := range []string{"perigee.1.gz", "perigee.bash", "perigee.zsh", "perigee.fish"} {
			entries = append(entries, entry{name: dir + name, mode: 0o644, source: filepath.Join(b.manualDir, name)})
		}
	}
	pages, err := manualFiles()
	if err != nil {
		return err
	}
	for _, page := range pages {
		entries = append(entries, entry{name: dir + page, mode: 0o644, source: page})
	}
	if b.os == "windows" {
		return b.writeZip(w, entries)
	}
	if b.os == "linux" {
		entries = append(entries,
			entry{name: dir + "perigee.service", mode: 0o644, source: "configs/perigee.service"},
			entry{name: dir + "perigee-sandbox.service", mode: 0o644, source: "configs/perigee-sandbox.service"},
			entry{name: dir + "perigee-sandbox.apparmor", mode: 0o644, source: "configs/perigee-sandbox.apparmor"},
			entry{name: dir + "perigee-userns", mode: 0o755, source: "configs/perigee-userns"},
			entry{name: dir + "perigee.needrestart", mode: 0o644, source: "configs/perigee.needrestart"},
			entry{name: dir + "perigee.sysctl", mode: 0o644, source: "configs/perigee.sysctl"},
			entry{name: dir + "prometheus-alerts.yml", mode: 0o644, source: "configs/prometheus-alerts.yml"},
			entry{name: dir + "grafana-dashboard.json", mode: 0o644, source: "configs/grafana-dashboard.json"},
			entry{name: dir + "node.example.toml", mode: 0o644, source: "configs/node.toml"})
	}
	return b.writeTarGz(w, entries)
}

func (b build) writeZip(w io.Writer, entries []entry) error {
	z := zip.NewWriter(w)
	for _, e := range entries {
		if e.source == "" {
			continue // a zip file needs no entries for directories
		}

		data, err := os.ReadFile(e.source)
		if err != nil {
			return err
		}
		file, err := z.CreateHeader(&zip.FileHeader{Name: e.name, Method: zip.Deflate, Modified: b.time.UTC()})
		if err != nil {
			return err
		}
		if _, err := file.Write(data); err != nil {
			return err
		}
	}
	return z.Close()
}

func (b build) writeTarGz(w io.Writer, entries []entry) error {
	z := gzip.NewWriter(w)
	return errors.Join(b.writeTar(z, entries), z.Close())
}

func (b build) writeTar(w io.Writer, entries []entry) (err error) {
	t := tar.NewWriter(w)
	for _, e := range entries {
		if e.source != "" {
			if e.data, err = os.ReadFile(e.source); err != nil {
				return err
			}
		}
		h := &tar.Header{
			Typeflag: tar.TypeReg,
			Name:     e.name,
			Mode:     e.mode,
			Uid:      e.owner,
			Gid:      e.owner,
			Size:     int64(len(e.data)),
			ModTime:  b.time,
		}
		if strings.HasSuffix(e.name, "/") {
			h.Typeflag = tar.TypeDir
		}
		if err := t.WriteHeader(h); err != nil {
			return err
		}
		if _, err := t.Write(e.data); err != nil {
			return err
		}
	}
	return t.Close()
}
