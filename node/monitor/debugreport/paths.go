package debugreport

import (
	"bytes"
	"compress/gzip"
	"io"
	"regexp"

	"google.golang.org/protobuf/encoding/protowire"
)

// stringTableField is the field of pprof's profile.proto that holds all text of a profile.
const stringTableField = 6

// absoluteDir matches the directory of an absolute path that begins a string, or the last column of a stack trace.
var absoluteDir = regexp.MustCompile(`(^|\t)(?:[A-Za-z]:)?[/\\].*[/\\]`)

// withoutDirs shortens absolute paths to their file names. Go records the paths of the program, of mapped files and, in a
// build without -trimpath, of the source files. Such a path often names a user or a company.
func withoutDirs(text []byte) []byte {
	return absoluteDir.ReplaceAll(text, []byte("$1"))
}

// profileWithoutDirs applies withoutDirs to all text in a compressed profile.
func profileWithoutDirs(profile []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(profile))
	if err != nil {
		return nil, err
	}
	fields, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}

	var rewritten []byte
	for len(fields) > 0 {
		number, wireType, length := protowire.ConsumeField(fields)
		if length < 0 {
			return nil, protowire.ParseError(length)
		}
		if number == stringTableField {
			text, _ := protowire.ConsumeBytes(fields[protowire.SizeTag(number):])
			rewritten = protowire.AppendTag(rewritten, number, wireType)
			rewritten = protowire.AppendBytes(rewritten, withoutDirs(text))
		} else {
			rewritten = append(rewritten, fields[:length]...)
		}
		fields = fields[length:]
	}

	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write(rewritten) // a Buffer does not fail
	_ = w.Close()
	return compressed.Bytes(), nil
}
