package nats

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

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// The server must never read a corrupt record. Depending on which bit is flipped, it discards all later records,
// acknowledges writes that cannot be read, loops forever or exhausts memory. Corrupt records are therefore removed
// while the server is stopped.

const (
	cleanShutdownFile = "closed"     // exists from a clean shutdown until the next start
	configBackupFile  = "meta.spare" // backup of a stream's configuration, in the same directory

	// startupCheckBytes limits how much data is verified at startup after a clean shutdown. Requests wait for this
	// check, which takes about 250 ms. The first scrub verifies the rest.
	startupCheckBytes = 256 << 20
)

// salvageAll repairs the buckets on disk so that the server can load them, and returns them by ID.
func (e *Engine) salvageAll() (map[string]*Bucket, error) {
	dirs, err := os.ReadDir(e.streamsDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	crashed := os.Remove(filepath.Join(e.cfg.Dir, cleanShutdownFile)) != nil
	found := map[string]*Bucket{}
	for _, dir := range dirs {
		if !dir.IsDir() || strings.HasPrefix(dir.Name(), ".") { // the server was deleting it
			continue
		}
		b, maxBytes := e.newBucket(dir.Name()), startupCheckBytes/len(dirs)
		if crashed {
			maxBytes = math.MaxInt
		}
		if err := errors.Join(b.restoreConfig(), b.salvage(maxBytes, crashed)); err != nil {
			return nil, fmt.Errorf("check bucket %s: %w", b.id, err)
		}
		found[b.id] = b
	}
	return found, nil
}

// salvage verifies about maxBytes of the newest blocks and rewrites the corrupt ones. If afterCrash is set, the last
// write may be torn, which does not indicate a faulty disk.
func (b *Bucket) salvage(maxBytes int, afterCrash bool) error {
	numbers, err := b.blockNumbers()
	if err != nil {
		return err
	}
	var buf bytes.Buffer
	for i := 0; i < len(numbers) && maxBytes > 0; i++ {
		blk, err := b.readBlock(numbers[i], &buf)
		if err != nil {
			return err
		}
		maxBytes -= blk.size
		if blk.corruptBytes == 0 {
			continue
		}
		if err := b.invalidateIndex(); err != nil {
			return err
		}
		if err := b.rewriteBlock(numbers[i], blk); err != nil {
			return err
		}
		b.health.lastDataLossNanos.Store(time.Now().UnixNano())
		if afterCrash && i < 2 { // a batch may span two blocks
			b.engine.cfg.Logger.Info("discarded a write that was torn by a crash or corrupted on disk", "bucket", b.id, "file", b.blockPath(numbers[i]), "bytes", blk.corruptBytes)
		} else {
			b.engine.cfg.Logger.Warn("bucket data is corrupt on disk; discarded the unreadable records", "bucket", b.id, "file", b.blockPath(numbers[i]), "bytes", blk.corruptBytes)
		}
	}
	return nil
}

// rewriteBlock removes everything but the valid records from a block.
func (b *Bucket) rewriteBlock(number int, blk block) error {
	if blk.firstCorruptOffset+blk.corruptBytes == blk.size { // truncating needs no free disk space
		return os.Truncate(b.blockPath(number), int64(blk.firstCorruptOffset))
	}
	var good []byte
	for _, r := range blk.records {
		good = append(good, r.raw...)
	}
	return osfile.WriteSync(b.blockPath(number), good)
}

// invalidateIndex forces the server to read all blocks at its next start, by adding an empty block that is not in its
// index. Deleting the index instead would make the server reuse the sequence numbers of lost writes.
func (b *Bucket) invalidateIndex() error {
	numbers, err := b.blockNumbers()
	if err != nil || len(numbers) == 0 {
		return err
	}
	return osfile.WriteSync(b.blockPath(numbers[0]+1), nil)
}

// configPath returns the path of a file in the stream's directory.
func (b *Bucket) configPath(name string) string {
	return filepath.Join(b.engine.streamsDir(), b.id, name)
}

// backUpConfig copies the stream's configuration. The server writes the configuration and its checksum separately, and
// ignores a stream if they do not match. Without a backup, a crash between the two writes or one flipped bit would lose
// the whole bucket.
func (b *Bucket) backUpConfig() error {
	config, err := os.ReadFile(b.configPath(server.JetStreamMetaFile))
	if err != nil {
		return err
	}
	if spare, _ := os.ReadFile(b.configPath(configBackupFile)); bytes.Equal(spare, config) {
		return nil
	}
	return osfile.WriteSync(b.configPath(configBackupFile), config)
}

// restoreConfig restores the configuration from its backup if the server would reject it.
func (b *Bucket) restoreConfig() error {
	sumOf := func(config []byte) []byte {
		sum := newChecksum(b.id)
		sum.Write(config)
		return hex.AppendEncode(nil, sum.Sum(nil))
	}
	configPath, sumPath := b.configPath(server.JetStreamMetaFile), b.configPath(server.JetStreamMetaFileSum)
	config, _ := os.ReadFile(configPath) // an unreadable file fails the checksum comparison
	if sum, _ := os.ReadFile(sumPath); bytes.Equal(sum, sumOf(config)) {
		_ = b.backUpConfig() // a full disk must not prevent startup
		return nil
	}
	config, err := os.ReadFile(b.configPath(configBackupFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the process crashed while creating the bucket
	}
	if err != nil {
		return err
	}
	return errors.Join(osfile.WriteSync(configPath, config), osfile.WriteSync(sumPath, sumOf(config)))
}
