package main

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// cldrSource holds the files of all CLDR packages, merged into one tree.
type cldrSource struct {
	files map[string][]byte // by path, without ".json"
	err   error             // the errors of all reads so far
}

func download(packages []string) (*cldrSource, error) {
	dir, err := os.MkdirTemp("", "cldr")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	npm := exec.Command("npm", append([]string{"pack", "--prefer-offline", "--loglevel=error"}, packages...)...)
	npm.Dir, npm.Stderr = dir, os.Stderr
	names, err := npm.Output()
	if err != nil {
		return nil, fmt.Errorf("download CLDR with npm: %w", err)
	}
	s := &cldrSource{files: map[string][]byte{}}
	for name := range strings.FieldsSeq(string(names)) {
		if err := s.unpack(filepath.Join(dir, name)); err != nil {
			return nil, fmt.Errorf("unpack %s: %w", name, err)
		}
	}
	return s, nil
}

func (s *cldrSource) unpack(file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	for files := tar.NewReader(plain); ; {
		header, err := files.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		name := strings.TrimSuffix(strings.TrimPrefix(header.Name, "package/"), ".json")
		if s.files[name] != nil || (strings.HasPrefix(name, "main/") && !isIncludedLocale(path.Base(path.Dir(name)))) {
			continue
		}
		if s.files[name], err = io.ReadAll(files); err != nil {
			return err
		}
	}
}

// read returns the strings below root in a JSON file, keyed by their paths relative to root.
func (s *cldrSource) read(file, root string) table {
	var value any
	err := json.Unmarshal(s.files[file], &value)
	for key := range strings.SplitSeq(root, "/") {
		object, _ := value.(map[string]any)
		value = object[key]
	}
	if value == nil {
		s.err = errors.Join(s.err, err, fmt.Errorf("%s.json has no %s", file, root))
	}
	t := table{}
	t.flatten("", value)
	return t
}

func (s *cldrSource) readSupplemental(file, root string) table {
	return s.read("supplemental/"+file, "supplemental/"+root)
}

func (t table) flatten(key string, value any) {
	switch value := value.(type) {
	case string:
		t[key[1:]] = value
	case []any:
		for i, item := range value {
			t.flatten(key+"/"+strconv.Itoa(i), item)
		}
	case map[string]any:
		for name, item := range value {
			t.flatten(key+"/"+name, item)
		}
	}
}
