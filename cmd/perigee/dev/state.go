package dev

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/tour"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

// savedBucketKey is one JSON line in the --keep file: a key with its function and bucket.
type savedBucketKey struct {
	Function string `json:"function"`
	Bucket   string `json:"bucket"`
	perigee.ExportedKey
}

// tracksTriggerProgress reports whether a bucket tracks trigger progress. Such buckets are not saved, so events missed
// between dev sessions are not replayed.
func tracksTriggerProgress(bucket string) bool {
	return bucket == kv.Schedules || bucket == kv.Events || bucket == kv.Webhooks
}

// loadState restores the keys saved by an earlier session, skipping functions that are not deployed.
func loadState(ctx context.Context, p *admin.UserClient, file string) error {
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	for in := json.NewDecoder(f); ; {
		var k savedBucketKey
		if err := in.Decode(&k); err == io.EOF {
			return nil
		} else if err != nil {
			return fmt.Errorf("read %s: %w", file, err)
		}
		options := kv.PutOptions{Type: k.Type, Quiet: true} // do not fire state triggers
		if _, err := kv.Via(p, k.Function, k.Bucket).Put(ctx, k.Key, bytes.NewReader(k.Data()), options); err != nil {
			return fmt.Errorf("restore %q of %s from %s: %w", k.Key, k.Function, file, err)
		}
	}
}

// saveState writes the buckets of all functions to a file, replacing its content.
func saveState(ctx context.Context, p *admin.UserClient, file string) error {
	s, err := p.State(ctx, "")
	if err != nil {
		return err
	}
	return osfile.WriteAtomicFunc(file, func(f *os.File) error {
		out := json.NewEncoder(f)
		for _, b := range s.Buckets {
			if b.Role != kv.KeptPrimary || tracksTriggerProgress(b.Bucket) || b.Function == tour.CounterFunction {
				continue
			}
			lines, err := p.ExportBucket(ctx, b)
			if err != nil {
				return err
			}
			for in := json.NewDecoder(lines); err == nil; {
				k := savedBucketKey{Function: b.Function, Bucket: b.Bucket}
				if err = in.Decode(&k.ExportedKey); err == nil {
					err = out.Encode(k)
				}
			}
			lines.Close()
			if err != io.EOF {
				return err
			}
		}
		return nil
	})
}
