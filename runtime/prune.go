package runtime

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// Pruning selects the compiled code that PruneCode deletes.
type Pruning struct {
	// Keep reports whether the code of a bundle stays. It is also asked about the digest of each module and language engine.
	Keep func(perigee.Digest) bool
	// Since is when the facts behind Keep were read. Code that was admitted or loaded later stays.
	Since time.Time
	// Enough ends the pruning once that much is deleted, least recently used first. 0 means no limit.
	Enough perigee.Bytes
}

// PruneCode deletes the compiled code that is neither loaded nor kept, and returns its size. A Runtime knows only the bundles
// that it has admitted or loaded itself, so call PruneCode only if no other Runtime uses the directory.
func (r *Runtime) PruneCode(p Pruning) (freed perigee.Bytes, err error) {
	users := &r.moduleBundles
	users.mu.Lock()
	defer users.mu.Unlock()

	entries, _ := r.cacheEntries()
	slices.SortFunc(entries, byLastUse)
	uses, loaded := countFileUses(entries), r.loadedModules()
	for _, e := range entries {
		if p.Enough > 0 && freed >= p.Enough {
			break
		}
		module := e.compileRecord.Module
		if loaded[module] || p.keeps(module, users.bundles[module]) {
			continue
		}

		size, errRemove := r.removeCacheEntry(e, uses)
		freed, err = freed+size, errors.Join(err, errRemove)
	}
	return freed, err
}

func (p Pruning) keeps(module perigee.Digest, bundles map[perigee.Digest]time.Time) bool {
	for bundle, used := range bundles {
		if p.keepsBundle(bundle, used) {
			return true
		}
	}
	return p.Keep(module)
}

func (p Pruning) keepsBundle(bundle perigee.Digest, used time.Time) bool {
	return p.Keep(bundle) || !used.Before(p.Since)
}

// ForgetBundles frees the memory that links code to the bundles that p does not keep. It deletes no files.
func (r *Runtime) ForgetBundles(p Pruning) {
	users := &r.moduleBundles
	users.mu.Lock()
	defer users.mu.Unlock()

	for module, bundles := range users.bundles {
		maps.DeleteFunc(bundles, func(bundle perigee.Digest, used time.Time) bool { return !p.keepsBundle(bundle, used) })
		if len(bundles) == 0 {
			delete(users.bundles, module)
		}
	}
}

// moduleBundles records which bundles contain each module. The zero value is ready to use.
type moduleBundles struct {
	// mu is also held while a cache entry is added or deleted, because entries can share a file of code. Unlike the
	// compilation lock, it is free while the compiler runs, so a short disk need not wait for that.
	mu      sync.Mutex
	bundles map[perigee.Digest]map[perigee.Digest]time.Time // by module and bundle: the latest admission or load
}

// add must precede the lookup of the module's code, so that PruneCode cannot delete the code before it is loaded.
func (u *moduleBundles) add(module, bundle perigee.Digest) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.bundles == nil {
		u.bundles = map[perigee.Digest]map[perigee.Digest]time.Time{}
	}
	if u.bundles[module] == nil {
		u.bundles[module] = map[perigee.Digest]time.Time{}
	}
	u.bundles[module][bundle] = time.Now()
}
