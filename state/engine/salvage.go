package engine

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/perigee-edge/perigee/internal/atomicfile"
)

// The server must not see a damaged record. Depending on the bit it cuts off all that follows, acknowledges writes that
// nobody can read, loops for ever, or takes all memory. So such records are taken out while it does not run.

const (
	closedFile = "closed"     // is there from an orderly end until the next start
	spareFile  = "meta.spare" // beside a stream's configuration: a copy of it

	// quickCheck is how many bytes a start after an orderly end checks, since requests wait for it: a quarter of a
	// second. The first scrub sees to the rest.
	quickCheck = 256 << 20
)

// salvageAll makes the buckets on the disk fit for the server, and returns them by their IDs.
func (e *Engine) salvageAll() (map[string]*Bucket, error) {
	dirs, err := os.ReadDir(e.streams())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	crashed := os.Remove(filepath.Join(e.cfg.Dir, closedFile)) != nil
	found := map[string]*Bucket{}
	for _, dir := range dirs {
		if !dir.IsDir() || strings.HasPrefix(dir.Name(), ".") { // the server was deleting it
			continue
		}
		b, most := e.bucket(dir.Name()), quickCheck/len(dirs)
		if crashed {
			most = math.MaxInt
		}
		if err := errors.Join(b.restoreConfig(), b.salvage(most, crashed)); err != nil {
			return nil, fmt.Errorf("check bucket %s: %w", b.id, err)
		}
		found[b.id] = b
	}
	return found, nil
}

// salvage rewrites those of the latest blocks, of about so many bytes, that are damaged. With torn, a write may have been
// cut off at the very end, which is no fault of the disk.
func (b *Bucket) salvage(most int, torn bool) error {
	numbers, err := b.blocks()
	if err != nil {
		return err
	}
	var buf bytes.Buffer
	for i := 0; i < len(numbers) && most > 0; i++ {
		blk, err := b.readBlock(numbers[i], &buf)
		if err != nil {
			return err
		}
		if most -= blk.size; blk.lost == 0 {
			continue
		}
		if err := b.outdateIndex(); err != nil {
			return err
		}
		if err := b.rewrite(numbers[i], blk); err != nil {
			return err
		}
		b.health.lost.Store(time.Now().UnixNano())
		if torn && i < 2 { // a batch may reach into the next block
			b.engine.cfg.Logger.Info("a write that a crash cut off, or that the disk has damaged, is left out", "bucket", b.id, "file", b.blockPath(numbers[i]), "bytes", blk.lost)
		} else {
			b.engine.cfg.Logger.Warn("the disk has damaged state: what can't be read is left out", "bucket", b.id, "file", b.blockPath(numbers[i]), "bytes", blk.lost)
		}
	}
	return nil
}

// rewrite leaves nothing in a block but its good records.
func (b *Bucket) rewrite(number int, blk block) error {
	if blk.damage+blk.lost == blk.size { // this needs no room on the disk
		return os.Truncate(b.blockPath(number), int64(blk.damage))
	}
	var good []byte
	for _, r := range blk.records {
		good = append(good, r.raw...)
	}
	return atomicfile.WriteSync(b.blockPath(number), good)
}

// outdateIndex has the server read all blocks at its next start, by an empty one that its index does not know. Without
// the index it would give the places of lost writes to others.
func (b *Bucket) outdateIndex() error {
	numbers, err := b.blocks()
	if err != nil || len(numbers) == 0 {
		return err
	}
	return atomicfile.WriteSync(b.blockPath(numbers[0]+1), nil)
}

// configPath returns that of a file about the whole stream.
func (b *Bucket) configPath(name string) string { return filepath.Join(b.engine.streams(), b.id, name) }

// spareConfig copies the stream's configuration. The server writes it and its checksum one after the other, and passes
// over a stream where they differ: a crash in between, or one bit, would take the whole bucket away.
func (b *Bucket) spareConfig() error {
	config, err := os.ReadFile(b.configPath(server.JetStreamMetaFile))
	if err != nil {
		return err
	}
	if spare, _ := os.ReadFile(b.configPath(spareFile)); bytes.Equal(spare, config) {
		return nil
	}
	return atomicfile.WriteSync(b.configPath(spareFile), config)
}

// restoreConfig puts the copy in the place of a configuration that the server would not take.
func (b *Bucket) restoreConfig() error {
	sumOf := func(config []byte) []byte {
		sum := checksum(b.id)
		sum.Write(config)
		return hex.AppendEncode(nil, sum.Sum(nil))
	}
	configPath, sumPath := b.configPath(server.JetStreamMetaFile), b.configPath(server.JetStreamMetaFileSum)
	config, _ := os.ReadFile(configPath) // what can't be read does not agree
	if sum, _ := os.ReadFile(sumPath); bytes.Equal(sum, sumOf(config)) {
		_ = b.spareConfig() // a full disk is no reason not to start
		return nil
	}
	config, err := os.ReadFile(b.configPath(spareFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a crash came while the bucket was made
	}
	if err != nil {
		return err
	}
	return errors.Join(atomicfile.WriteSync(configPath, config), atomicfile.WriteSync(sumPath, sumOf(config)))
}
