package runtime

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Subdirectories of Config.Dir.
const (
	codeDir          = "code"
	moduleDir        = "modules"
	compileRecordDir = "receipts"
	crashRecordDir   = "loading"
	stagingDirPrefix = "admit-"
)

// compileRecord records that this machine compiled a module, with which engine and into which file. Its file name is
// the digest of the original module.
type compileRecord struct {
	Module     perigee.Digest `json:"module"`
	Skeleton   perigee.Digest `json:"skeleton"`         // digest of the instrumented module without its function bodies
	Engine     string         `json:"engine"`           // wazero version, architecture, OS, CPU features and rewriter version
	Linker     int            `json:"linker,omitempty"` // version of the component linker
	CodePath   string         `json:"entry"`            // slash-separated path under code/
	CodeDigest perigee.Digest `json:"code"`             // digest of the file at CodePath
	Size       perigee.Bytes  `json:"size"`             // size of the file at CodePath
	Report     Report         `json:"report"`
	CreatedAt  time.Time      `json:"made"`
	Checksum   perigee.Digest `json:"sum"` // checksum of the record's JSON with Checksum zeroed

	// DirectJumps marks code that release 0.7 cannot load. That release ignores the field, so it finds the checksum wrong and
	// compiles the module again.
	DirectJumps bool `json:"direct_jumps,omitempty"`
}

func (rec compileRecord) checksum() perigee.Digest {
	rec.Checksum = perigee.Digest{}
	b, err := json.Marshal(rec)
	if err != nil {
		return perigee.Digest{} // unreachable: numbers and strings always encode
	}
	return digest.Sum(b)
}

// rewriteCoreModule instruments a module in the way in which it was compiled.
func (rec compileRecord) rewriteCoreModule(wasm []byte) (*wasmbin.Rewritten, error) {
	recorded, other := wasmbin.Rewrite, wasmbin.RewriteWithoutDirectJumps
	if !rec.DirectJumps {
		recorded, other = other, recorded
	}
	module, err := recorded(wasm)
	if err != nil || digest.Sum(module.Skeleton) == rec.Skeleton {
		return module, err
	}

	// During an upgrade, the compiler process may belong to another release than the node that wrote the record.
	return other(wasm)
}

func digestFileName(d perigee.Digest) string { return hex.EncodeToString(d[:]) }

func compileRecordFileName(d perigee.Digest) string { return digestFileName(d) + ".json" }

// readVerifiedCompileRecord returns a module's compileRecord after verifying that it matches this engine and that its code is
// intact.
func (r *Runtime) readVerifiedCompileRecord(module perigee.Digest) (compileRecord, error) {
	var rec compileRecord
	b, err := os.ReadFile(filepath.Join(r.config.Dir, compileRecordDir, compileRecordFileName(module)))
	if err != nil {
		return rec, err
	}
	if err := json.Unmarshal(b, &rec); err != nil {
		return rec, fmt.Errorf("decode compile record: %w", err)
	}
	switch {
	case rec.Checksum != rec.checksum():
		return rec, errors.New("the compile record in the code cache has a wrong checksum")
	case rec.Module != module:
		return rec, errors.New("the compile record in the code cache belongs to a different module")
	case rec.Engine != compilerFingerprint(r.wazeroVersionDir):
		return rec, fmt.Errorf("the cached code was compiled by engine %s, but this process uses %s", rec.Engine, compilerFingerprint(r.wazeroVersionDir))
	case rec.Report.ABI == ABIComponent && rec.Linker != component.Version:
		return rec, errors.New("the cached code was built by a different version of the component linker")
	case !filepath.IsLocal(rec.CodePath):
		return rec, errors.New("the compile record points to a file outside the code cache")
	}
	got, size, err := r.codeDigests.digest(r.codePath(rec))
	if err != nil {
		return rec, err
	}
	if got != rec.CodeDigest || size != rec.Size {
		return rec, fmt.Errorf("compiled code %s is damaged", rec.CodePath)
	}
	return rec, nil
}

// writeCompileRecord stores a module's compileRecord atomically.
func (r *Runtime) writeCompileRecord(rec compileRecord) error {
	rec.Checksum = rec.checksum()
	b, err := json.MarshalIndent(rec, "", "\t")
	if err == nil {
		err = osfile.WriteSync(filepath.Join(r.config.Dir, compileRecordDir, compileRecordFileName(rec.Module)), b)
	}
	if err != nil {
		return fmt.Errorf("write compile record: %w", err)
	}
	return nil
}

// digestFile returns digest and size of a file.
func digestFile(name string) (d perigee.Digest, size perigee.Bytes, err error) {
	f, err := os.Open(name)
	if err != nil {
		return d, 0, err
	}
	defer f.Close()
	h := digest.New()
	n, err := io.Copy(h, f)
	if err != nil {
		return d, 0, fmt.Errorf("read %s: %w", name, err)
	}
	return digest.FromHash(h), perigee.Bytes(n), nil
}
