package spool

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"os"
)

// maxIdleFile is the size up to which an empty file is kept for the next blocks of its body.
const maxIdleFile = 16 * blockSize

// blockFile is a queue of encrypted blocks on disk. It reuses the space of those that have been read.
type blockFile struct {
	pool  *Pool
	owner string

	file   *os.File // nil until a block is written
	key    cipher.Block
	writes uint64
	size   int64 // reserved in the pool
	blocks []block
	free   []int64 // offsets
}

type block struct {
	offset int64
	nonce  uint64
}

// push adds a block, and reports whether there was room. If so, it has overwritten data.
func (f *blockFile) push(data []byte) bool {
	if len(f.free) == 0 {
		if f.size >= MaxBody || !f.pool.reserve(f.owner) {
			return false
		}
		f.free, f.size = append(f.free, f.size), f.size+blockSize
	}
	if f.file == nil && f.open() != nil {
		return false
	}
	f.writes++
	b := block{f.free[0], f.writes}
	f.crypt(b, data)
	if _, err := f.file.WriteAt(data, b.offset); err != nil {
		f.crypt(b, data) // the caller keeps it in memory
		return false
	}
	f.blocks, f.free = append(f.blocks, b), f.free[1:]
	return true
}

func (f *blockFile) open() (err error) {
	var key [32]byte
	rand.Read(key[:])
	if f.key, err = aes.NewCipher(key[:]); err != nil {
		return err
	}
	f.file, err = f.pool.createFile()
	return err
}

// crypt encrypts or decrypts in place.
func (f *blockFile) crypt(b block, data []byte) {
	var iv [aes.BlockSize]byte
	binary.BigEndian.PutUint64(iv[:], b.nonce)
	cipher.NewCTR(f.key, iv[:]).XORKeyStream(data, data)
}

// pop moves the oldest block into data.
func (f *blockFile) pop(data []byte) error {
	b := f.blocks[0]
	if _, err := f.file.ReadAt(data, b.offset); err != nil {
		return fmt.Errorf("read a buffered body from the node's disk: %v", err) // io.EOF must not pass for the body's end
	}
	f.crypt(b, data)
	f.blocks, f.free = f.blocks[1:], append(f.free, b.offset)
	if len(f.blocks) == 0 && f.size > maxIdleFile {
		f.discard()
	}
	return nil
}

func (f *blockFile) discard() {
	if f.file != nil {
		_ = f.file.Close() // its content is not needed
	}
	if f.size > 0 {
		f.pool.release(f.owner, f.size)
	}
	*f = blockFile{pool: f.pool, owner: f.owner}
}
