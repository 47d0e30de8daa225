package gobuild

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
)

// generatorPatches connect the generators of math/rand to the files overlay/std_rand*. Each adds text after a place, on
// the same line, so that stack traces keep their line numbers.
var generatorPatches = []struct{ file, place, text string }{
	{"rng.go", "type rngSource struct {", "perigee perigeeSeed"},
	{"rng.go", "func (rng *rngSource) Seed(seed int64) {", "seed = perigeeSpread(seed); rng.perigee = perigeeTrack(seed)"},
	{"rng.go", "func (rng *rngSource) Uint64() uint64 {", "if rng.perigee.Due() { rng.perigeeRenew() }"},

	{"rand.go", "func (*runtimeSource) Int63() int64 {", "perigeeCountDraw()"},
	{"rand.go", "func (*runtimeSource) Uint64() uint64 {", "perigeeCountDraw()"},
	{"v2/rand.go", "func (runtimeSource) Uint64() uint64 {", "PerigeeDraws++"},

	{"v2/pcg.go", "type PCG struct {", "perigee PerigeeSeed"},
	{"v2/pcg.go", "func NewPCG(seed1, seed2 uint64) *PCG {", "seed1, seed2 = PerigeeSpread(seed1), PerigeeSpread(seed2)"},
	{"v2/pcg.go", "return &PCG{", "PerigeeTrack(seed1, seed2), "},
	{"v2/pcg.go", "func (p *PCG) Seed(seed1, seed2 uint64) {", "seed1, seed2 = PerigeeSpread(seed1), PerigeeSpread(seed2); p.perigee = PerigeeTrack(seed1, seed2)"},
	{"v2/pcg.go", "func (p *PCG) Uint64() uint64 {", "if p.perigee.Due() { p.perigeeRenew() }"},
	{"v2/pcg.go", "func (p *PCG) AppendBinary(b []byte) ([]byte, error) {", "if p.perigee.Due() { p.perigeeRenew() }"},
	{"v2/pcg.go", "func (p *PCG) UnmarshalBinary(data []byte) error {", "p.perigee = 0"},

	{"v2/chacha8.go", "type ChaCha8 struct {", "perigee PerigeeSeed"},
	{"v2/chacha8.go", "c := new(ChaCha8)", "; c.perigee = perigeeTrackBytes(seed)"},
	{"v2/chacha8.go", "func (c *ChaCha8) Seed(seed [32]byte) {", "c.perigee = perigeeTrackBytes(seed)"},
	{"v2/chacha8.go", "func (c *ChaCha8) Uint64() uint64 {", "if c.perigee.Due() { c.perigeeRenew() }"},
	{"v2/chacha8.go", "func (c *ChaCha8) Read(p []byte) (n int, err error) {", "if c.perigee.Due() { c.perigeeRenew() }"},
	{"v2/chacha8.go", "func (c *ChaCha8) AppendBinary(b []byte) ([]byte, error) {", "if c.perigee.Due() { c.perigeeRenew() }"},
	{"v2/chacha8.go", "func (c *ChaCha8) UnmarshalBinary(data []byte) error {", "c.perigee = 0"},
}

// reseedGenerators makes the generators that a program seeds before its snapshot differ in each request. It changes
// nothing and returns false if a Go release has moved one of the places.
func (b *builder) reseedGenerators() bool {
	dir := filepath.Join(b.goroot, "src", "math", "rand")
	files := map[string][]byte{
		filepath.Join(dir, "perigee.go"):       overlayFile("std_rand"),
		filepath.Join(dir, "v2", "perigee.go"): overlayFile("std_rand_v2"),
	}

	for _, p := range generatorPatches {
		file := filepath.Join(dir, p.file)
		if files[file] == nil {
			files[file], _ = os.ReadFile(file)
		}
		if bytes.Count(files[file], []byte(p.place)) != 1 {
			return false
		}
		files[file] = bytes.Replace(files[file], []byte(p.place), []byte(p.place+p.text), 1)
	}
	maps.Copy(b.overlay, files)
	return true
}

// spreadStartupSeeds enables PerigeeSpread until the adapter calls the handler. A handler may store its seed to replay the
// sequence, so that seed must not change.
func (b *builder) spreadStartupSeeds() {
	b.overlay[filepath.Join(b.goroot, "src", "math", "rand", "v2", "perigee_start.go")] = []byte("package rand\n\nfunc init() { PerigeeStarting = true }\n")
	b.overlay[filepath.Join(b.mainPackage().Dir, adapterDir, "rand.go")] = withLanguageVersion(string(overlayFile("rand")))
}
