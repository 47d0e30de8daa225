package sandbox

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/tetratelabs/wazero"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// refCounted holds values that several modules use, each for as long as any module does. The zero value is ready to use.
type refCounted[K comparable, V any] struct {
	mu      sync.Mutex // guards entries, and is held while a value is created
	entries map[K]*refCountedEntry[V]
}

type refCountedEntry[V any] struct {
	value V
	users int
}

// acquire returns the value for a key, and calls create if there is none.
func (c *refCounted[K, V]) acquire(key K, create func() (V, error)) (V, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[key]
	if e == nil {
		value, err := create()
		if err != nil {
			return value, err
		}
		e = (&refCountedEntry[V]{value: value})
		if c.entries == nil {
			c.entries = map[K]*refCountedEntry[V]{}
		}
		c.entries[key] = e
	}
	e.users++
	return e.value, nil
}

// release undoes one acquire, and reports whether the caller was the last user and must free the value.
func (c *refCounted[K, V]) release(key K) (last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[key]
	e.users--
	if e.users == 0 {
		delete(c.entries, key)
	}
	return e.users == 0
}

// codeKey is the digest of the module from which wazero derives its cache key.
type codeKey = [sha256.Size]byte

// mappedCode is machine code and its decoded module, which takes megabytes for a language engine.
type mappedCode struct {
	wazero.CompiledModule
	uses  atomic.Int64 // uses of instances since the code was mapped
	table tableTemplate
}

// mapCode maps the module's code, unless another module has. Only then it needs no wasm.
func (m *Module) mapCode(ctx context.Context, wasm []byte) (err error) {
	m.code, err = m.engine.code.acquire(m.codeKey, func() (*mappedCode, error) {
		if wasm == nil {
			return nil, ErrNotMapped
		}
		code, err := m.engine.wasm.CompileModule(ctx, wasm)
		if err != nil {
			return nil, fmt.Errorf("map compiled code: %w", err)
		}
		return &mappedCode{CompiledModule: code}, nil
	})
	return err
}

// releaseCode unmaps the module's code, unless other modules use it.
func (m *Module) releaseCode() {
	if m.code != nil && m.engine.code.release(m.codeKey) {
		_ = m.code.Close(context.Background())
	}
	m.code = nil
}

// acquireBaseImage returns the initial memory of a language engine, which is charged once to the node's budget.
func (e *Engine) acquireBaseImage(key string, w *wasmbin.Rewritten) (*memoryImage, error) {
	return e.baseImages.acquire(key, func() (*memoryImage, error) { return reserveInitialImage(w, e.baseAccount) })
}

// releaseBaseImage undoes acquireBaseImage.
func (e *Engine) releaseBaseImage(key string, img *memoryImage) {
	if e.baseImages.release(key) {
		img.close()
		e.baseAccount.release(img.storedBytes)
	}
}

// reserveInitialImage builds an image from a module's data segments and charges it to an account.
func reserveInitialImage(w *wasmbin.Rewritten, b *memoryAccount) (*memoryImage, error) {
	img, err := imageFromDataSegments(w)
	if err != nil {
		return nil, err
	}
	if !b.reserve(img.storedBytes) {
		img.close()
		return nil, ErrMemory
	}
	return img, nil
}
