package runtime

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// codeCacheEntry describes the cached files of one module.
type codeCacheEntry struct {
	compileRecord compileRecord
	files         []string // paths of the compile record, code and module files
	size          perigee.Bytes
	lastUsed      time.Time
}

// evictCodeCache removes files that no valid compile record refers to, then the least recently used modules until the
// cache fits in Config.CodeCache. It keeps loaded modules and justCompiled, which is about to be loaded. The caller
// must hold the compilation lock and moduleBundles.mu, so that no entries change concurrently.
func (r *Runtime) evictCodeCache(justCompiled perigee.Digest) {
	entries, orphans := r.cacheEntries()
	var errs []error
	for _, name := range orphans {
		errs = append(errs, os.Remove(name))
	}
	total := perigee.Bytes(0)
	for _, e := range entries {
		total += e.size
	}
	slices.SortFunc(entries, byLastUse)
	uses, loaded := countFileUses(entries), r.loadedModules()
	loaded[justCompiled] = true
	for _, e := range entries {
		if total <= r.config.CodeCache {
			break
		}
		if loaded[e.compileRecord.Module] {
			continue
		}
		total -= e.size
		_, err := r.removeCacheEntry(e, uses)
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		r.config.Logger.Warn("failed to clean the code cache", "err", err)
	}
}

func byLastUse(a, b codeCacheEntry) int { return a.lastUsed.Compare(b.lastUsed) }

// countFileUses counts the entries that need each file. Modules that differ only in their data share a file of code.
func countFileUses(entries []codeCacheEntry) map[string]int {
	uses := map[string]int{}
	for _, e := range entries {
		for _, name := range e.files {
			uses[name]++
		}
	}
	return uses
}

// removeCacheEntry deletes the files that no other entry uses. The caller holds moduleBundles.mu.
func (r *Runtime) removeCacheEntry(e codeCacheEntry, uses map[string]int) (freed perigee.Bytes, err error) {
	freed = e.size
	for _, name := range e.files { // the compile record is removed first, so an interruption leaves only orphans
		uses[name]--
		if uses[name] == 0 {
			err = errors.Join(err, os.Remove(name))
		} else {
			freed -= e.compileRecord.Size
		}
	}

	delete(r.moduleBundles.bundles, e.compileRecord.Module)
	r.config.Metrics.codeCacheEvictions.Inc()
	return freed, err
}

// cacheEntries lists the cached modules and the orphaned files. It skips files that are still being written, because
// one revision may store its files while another is being compiled.
func (r *Runtime) cacheEntries() (entries []codeCacheEntry, orphans []string) {
	referenced := map[string]bool{}
	recordFiles, _ := filepath.Glob(filepath.Join(r.config.Dir, compileRecordDir, "*.json"))
	for _, name := range recordFiles {
		e := codeCacheEntry{files: []string{name}}
		b, err := os.ReadFile(name)
		readable := err == nil && json.Unmarshal(b, &e.compileRecord) == nil
		if !readable || e.compileRecord.Engine != compilerFingerprint(r.wazeroVersionDir) || !filepath.IsLocal(e.compileRecord.CodePath) {
			orphans = append(orphans, name)
			continue
		}

		e.files = append(e.files, r.codePath(e.compileRecord), r.skeletonPath(e.compileRecord), r.linkedComponentPath(e.compileRecord), r.functionNamesPath(e.compileRecord))
		e.files = slices.DeleteFunc(e.files, func(file string) bool {
			referenced[file] = true
			info, err := os.Stat(file)
			if err != nil {
				return true
			}
			e.size += perigee.Bytes(info.Size())
			if file == name {
				e.lastUsed = info.ModTime()
			}
			return false
		})
		entries = append(entries, e)
	}

	for _, dir := range []string{filepath.Join(codeDir, r.wazeroVersionDir), moduleDir} {
		_ = fs.WalkDir(os.DirFS(r.config.Dir), filepath.ToSlash(dir), func(path string, d fs.DirEntry, err error) error {
			name := filepath.Join(r.config.Dir, filepath.FromSlash(path))
			isFile := err == nil && !d.IsDir()
			if isFile && !referenced[name] && !isRecentTempFile(d) {
				orphans = append(orphans, name)
			}
			return nil
		})
	}
	return entries, orphans
}

// isRecentTempFile reports whether d is a recent temporary file that a process may still rename. Writes are quick, so older
// temporary files were left by a crash.
func isRecentTempFile(d fs.DirEntry) bool {
	if !strings.HasPrefix(d.Name(), osfile.TempPrefix) {
		return false
	}
	info, err := d.Info()
	return err != nil || time.Since(info.ModTime()) < time.Minute
}

func (r *Runtime) loadedModules() map[perigee.Digest]bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	out := map[perigee.Digest]bool{}
	for _, rev := range r.revisions {
		out[rev.compileRecord.Module] = true
	}
	return out
}

// codePath returns the path of the compiled code that rec describes.
func (r *Runtime) codePath(rec compileRecord) string {
	return filepath.Join(r.config.Dir, codeDir, filepath.FromSlash(rec.CodePath))
}

// checkCodeFile returns an error if the compiled code is missing or truncated. Call it before and after mapping the
// code: on a cache miss, wazero silently compiles and stores the skeleton (the module without function bodies) instead.
func (r *Runtime) checkCodeFile(rec compileRecord) error {
	if info, err := os.Stat(r.codePath(rec)); err != nil || info.Size() != int64(rec.Size) {
		return fmt.Errorf("compiled code %s is missing or truncated", rec.CodePath)
	}
	return nil
}

// skeletonPath returns the path of a module's skeleton, a copy without function bodies.
func (r *Runtime) skeletonPath(rec compileRecord) string {
	return filepath.Join(r.config.Dir, moduleDir, digestFileName(rec.Module)+".wasm")
}

// storeSkeleton stores a copy of the module without function bodies, from which wazero derives its cache key, and marks
// the module as recently used.
func (r *Runtime) storeSkeleton(rec compileRecord, wasm []byte) error {
	if digest.Sum(wasm) != rec.Skeleton {
		return errors.New("the instrumented module differs from the one that was compiled: restart the node after an upgrade")
	}
	now := time.Now()
	_ = os.Chtimes(filepath.Join(r.config.Dir, compileRecordDir, compileRecordFileName(rec.Module)), now, now) // only affects eviction order
	if info, err := os.Stat(r.skeletonPath(rec)); err == nil && info.Size() == int64(len(wasm)) {
		return nil
	}
	if err := osfile.WriteSync(r.skeletonPath(rec), wasm); err != nil {
		return fmt.Errorf("cache the module without its function bodies: %w", err)
	}
	return nil
}

// readSkeleton reads and verifies the stored copy of a module without function bodies.
func (r *Runtime) readSkeleton(rec compileRecord) ([]byte, error) {
	wasm, err := os.ReadFile(r.skeletonPath(rec))
	if err != nil {
		return nil, err
	}
	if digest.Sum(wasm) != rec.Skeleton {
		_ = os.Remove(r.skeletonPath(rec))
		return nil, fmt.Errorf("the cached module file %s is corrupt", filepath.Base(r.skeletonPath(rec)))
	}
	return wasm, nil
}
