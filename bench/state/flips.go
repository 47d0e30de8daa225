//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

const (
	flipKeys = 40
	// Every fourth flip hits the log's header, and every fourth a frame's header. At random, nearly all would hit pages.
	walHeaderBytes, frameHeaderBytes, frameBytes = 32, 24, 24 + 4096
)

// measureFlips starts the only copy from the files that a crash leaves, with one bit flipped in the write-ahead log.
func (b *bench) measureFlips(ctx context.Context, dir string) error {
	m := perigee.Manifest{Name: "flips", State: map[string]perigee.Bucket{"kv": {}}}
	image := filepath.Join(dir, "image")
	primary, synced, err := writeCrashImage(ctx, filepath.Join(dir, "original"), image, m)
	if err != nil {
		return err
	}
	rng, trials, silent, reported := rand.New(rand.NewPCG(b.seed, 0)), b.scaled(200), 0, 0
	for i := range trials {
		offset := rng.IntN(synced)
		switch i % 4 {
		case 0:
			offset = rng.IntN(walHeaderBytes)
		case 1:
			offset = walHeaderBytes + rng.IntN(synced/frameBytes)*frameBytes + rng.IntN(frameHeaderBytes)
		}
		trial := filepath.Join(dir, "trial")
		if err := copyWithFlip(image, trial, offset, rng.IntN(8), rng.IntN(2) == 0); err != nil {
			return err
		}
		s := openService(ctx, trial, primary.Node, m, primary)
		missing, wrong := s.countLosses(ctx, m)
		if warned := len(s.groups.Warnings()) > 0; wrong > 0 || (missing > 0 && !warned) {
			silent++
			fmt.Fprintf(os.Stderr, "offset %d: %d wrong answers, %d errors\n", offset, wrong, missing)
		} else if warned {
			reported++
		}
		s.stop()
	}
	printCount("state_flip_silent", silent)
	printCount("state_flip_silent_trials", trials)
	printCount("state_flip_reported", reported)
	if silent > 0 {
		return errors.New("writes were lost silently")
	}
	return nil
}

// writeCrashImage writes keys and copies the files while they are open. It returns the size of the write-ahead log at a
// point before the last sync.
func writeCrashImage(ctx context.Context, dir, image string, m perigee.Manifest) (_ *perigee.Primary, synced int, _ error) {
	s, err := startService(ctx, dir, "node", m)
	if err != nil {
		return nil, 0, err
	}
	defer s.stop()
	for i := range flipKeys + 1 { // the last write syncs all commits of the others
		path, err := walPath(dir)
		if err != nil {
			return nil, 0, err
		}
		info, err := os.Stat(path)
		if err != nil {
			return nil, 0, err
		}
		synced = int(info.Size())
		if status, body := s.request(ctx, m, http.MethodPut, i); status != http.StatusNoContent {
			return nil, 0, fmt.Errorf("put: %d %s", status, body)
		}
	}
	return s.view.Load().Desired.Primaries[m.Name][0], synced, os.CopyFS(image, os.DirFS(dir))
}

func walPath(dir string) (string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "groups/*/state.db-wal"))
	if len(paths) != 1 {
		return "", errors.Join(err, fmt.Errorf("%s has %d write-ahead logs", dir, len(paths)))
	}
	return paths[0], nil
}

// copyWithFlip replaces dir with a damaged copy of image. A power cut also loses the file that is never synced.
func copyWithFlip(image, dir string, offset, bit int, powerCut bool) error {
	if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(image))); err != nil {
		return err
	}
	path, err := walPath(dir)
	if err != nil {
		return err
	}
	wal, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	wal[offset] ^= 1 << bit
	if powerCut {
		err = os.Remove(filepath.Join(filepath.Dir(path), "synced"))
	}
	return errors.Join(err, os.WriteFile(path, wal, 0o600))
}

// countLosses counts the keys that answer with an error, and those that answer without their value.
func (s *service) countLosses(ctx context.Context, m perigee.Manifest) (missing, wrong int) {
	for i := range flipKeys {
		if status, body := s.request(ctx, m, http.MethodGet, i); status >= 500 {
			missing++
		} else if status != http.StatusOK || body != strconv.Itoa(i) {
			wrong++
		}
	}
	return missing, wrong
}

// request gets or puts a key whose value is its name.
func (s *service) request(ctx context.Context, m perigee.Manifest, method string, key int) (status int, body string) {
	r, _ := http.NewRequestWithContext(ctx, method, "http://bucket/"+strconv.Itoa(key), strings.NewReader(strconv.Itoa(key))) // the URL is valid
	resp, _ := s.Do(m.Name, "kv", r)                                                                                          // the response describes any error
	defer resp.Body.Close()
	data, _ := io.ReadAll(resp.Body) // a truncated body counts as a wrong answer
	return resp.StatusCode, string(data)
}
