package main

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/CycloneDX/cyclonedx-gomod/pkg/generate/bin"
	"github.com/rs/zerolog"
)

// embeddedEngines lists the WebAssembly files in the binary, which Go's build information does not mention.
const embeddedEngines = "internal/lang/engine/*.wasm.zst"

// writeSBOM writes a CycloneDX bill of materials with the Go modules in the binary and its language engines.
func (b build) writeSBOM(w io.Writer) error {
	generator, err := bin.NewGenerator(b.binary(), bin.WithIncludeStdlib(true), bin.WithVersionOverride("v"+b.fileVersion()), bin.WithLogger(zerolog.Nop()))
	if err != nil {
		return err
	}
	bom, err := generator.Generate()
	if err != nil {
		return err
	}
	bom.Metadata.Timestamp = b.time.Format(time.RFC3339)
	engines, err := filepath.Glob(embeddedEngines)
	if err != nil {
		return err
	}
	for _, path := range engines {
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		*bom.Components = append(*bom.Components, cdx.Component{
			BOMRef:      path,
			Type:        cdx.ComponentTypeFile,
			Name:        path,
			Description: "Embedded language engine. `perigee licenses` lists the software in it.",
			Hashes:      &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(data))}},
		})
	}
	return cdx.NewBOMEncoder(w, cdx.BOMFileFormatJSON).SetPretty(true).Encode(bom)
}
