package main

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"io"
	"io/fs"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// unzip implements "unzip NAME.zip". It extracts the archive into NAME, and prints the name and the contents of each file.
// It decompresses profiles, so that a script can search them.
func unzip(ts *testscript.TestScript, _ bool, args []string) {
	path := ts.MkAbs(args[0])
	archive, err := zip.OpenReader(path)
	ts.Check(err)
	defer archive.Close()
	ts.Check(os.CopyFS(strings.TrimSuffix(path, ".zip"), archive))

	for _, f := range archive.File {
		content, err := fs.ReadFile(archive, f.Name)
		ts.Check(err)
		if strings.HasSuffix(f.Name, ".pprof") {
			profile, err := gzip.NewReader(bytes.NewReader(content))
			ts.Check(err)
			content, err = io.ReadAll(profile)
			ts.Check(err)
		}
		_, err = io.WriteString(ts.Stdout(), f.Name+"\n"+strings.ToValidUTF8(string(content), " ")+"\n")
		ts.Check(err)
	}
}

// visit implements "visit ADDRESS HOST PATH STATUS". The request comes through a proxy, from 203.0.113.9.
func visit(ts *testscript.TestScript, _ bool, args []string) {
	r, err := http.NewRequest(http.MethodGet, "http://"+args[0]+args[2], nil)
	ts.Check(err)
	r.Host, r.Close = args[1], true
	r.Header.Set("X-Forwarded-For", "203.0.113.9")

	resp, err := new(http.Transport).RoundTrip(r)
	ts.Check(err)
	defer resp.Body.Close()
	if strconv.Itoa(resp.StatusCode) != args[3] {
		ts.Fatalf("got %s, want %s", resp.Status, args[3])
	}
}
