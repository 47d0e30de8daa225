package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/cpuguy83/go-md2man/v2/md2man"
)

// writeManual writes the files that are the same on all systems to dir: the manual page, the shell completions and the
// compressed changelogs.
func writeManual(dir string, v version) error {
	reference, err := os.ReadFile("docs/reference/cli.md")
	if err != nil {
		return err
	}
	changelog, err := os.ReadFile("CHANGELOG.md")
	if err != nil {
		return err
	}
	debianChangelog := fmt.Sprintf("perigee (%s) unstable; urgency=medium\n\n  * See NEWS.gz for the changes.\n\n -- %s  %s\n", v.debianVersion(), maintainer, v.time.Format(time.RFC1123Z))
	for name, data := range map[string][]byte{"perigee.1.gz": manualPage(string(reference), v), "NEWS.gz": changelog, "changelog.gz": []byte(debianChangelog)} {
		if err := writeGzip(filepath.Join(dir, name), data); err != nil {
			return err
		}
	}
	// The binary of another system cannot run here.
	host := build{version: v, workDir: dir}
	if err := host.compile(); err != nil {
		return err
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		script, err := exec.Command(host.binary(), "completion", shell).Output()
		if err != nil {
			return fmt.Errorf("perigee completion %s: %w", shell, err)
		}
		if err := os.WriteFile(filepath.Join(dir, "perigee."+shell), script, 0o644); err != nil {
			return err
		}
	}
	return nil
}

var (
	markdownLink = regexp.MustCompile(`\[([^]]+)\]\(#[^)]+\)`)
	tableHeader  = regexp.MustCompile(`(?m)^\|.*\|\n\|---\|---\|\n`)
	tableRow     = regexp.MustCompile(`(?m)^\| (.*?) \| (.*) \|$`)
)

// manualPage converts the command-line reference to roff. Tables become definition lists, which wrap at any width.
func manualPage(reference string, v version) []byte {
	_, text, _ := strings.Cut(reference, "# Command-line reference\n")
	text = tableHeader.ReplaceAllString(markdownLink.ReplaceAllString(text, "$1"), "")
	text = strings.ReplaceAll(tableRow.ReplaceAllString(text, "$1\n: $2\n"), `\|`, "|")
	head := fmt.Sprintf("# PERIGEE 1 %q %q\n\n## NAME\n\nperigee - %s\n\n## SYNOPSIS\n\n**perigee** COMMAND [FLAGS]\n\n## DESCRIPTION\n",
		v.time.Format(time.DateOnly), "Perigee "+v.fileVersion(), strings.ToLower(description))
	return md2man.Render([]byte(head + text))
}

// writeGzip compresses as Debian's policy asks: at the highest level, without a name or a time.
func writeGzip(path string, data []byte) error {
	var b bytes.Buffer
	z, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	if err != nil {
		return err
	}
	_, err = z.Write(data)
	return errors.Join(err, z.Close(), os.WriteFile(path, b.Bytes(), 0o644))
}

// manualFiles returns the paths of the manual's pages and images, which error messages refer to.
func manualFiles() ([]string, error) {
	paths, err := filepath.Glob("docs/*/*.*")
	return append(paths, "docs/README.md"), err
}
