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

// embeddedFiles lists the third-party files in the binary, which Go's build information does not mention.
var embeddedFiles = []struct {
	pattern, description string
	licenses             *cdx.Licenses
}{
	{
		pattern:     "runtime/lang/engine/*.wasm.zst",
		description: "Embedded language engine. `perigee licenses` lists the software in it.",
	},
	{
		pattern:     "edgeproxy/geo/fallback.mmdb.gz",
		description: "Embedded table of countries, from IP to Country Lite. IP Geolocation by DB-IP (https://db-ip.com).",
		licenses:    &cdx.Licenses{{License: &cdx.License{ID: "CC-BY-4.0"}}},
	},
}

// writeSBOM writes a CycloneDX bill of materials with the Go modules in the binary and its embedded files.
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

	files, err := embeddedComponents()
	if err != nil {
		return err
	}
	*bom.Components = append(*bom.Components, files...)
	return cdx.NewBOMEncoder(w, cdx.BOMFileFormatJSON).SetPretty(true).Encode(bom)
}

func embeddedComponents() (components []cdx.Component, err error) {
	for _, file := range embeddedFiles {
		paths, _ := filepath.Glob(file.pattern) // an invalid pattern matches nothing
		if len(paths) == 0 {
			return nil, fmt.Errorf("no file matches %s: update embeddedFiles", file.pattern)
		}

		for _, path := range paths {
			data, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			components = append(components, cdx.Component{
				BOMRef:      path,
				Type:        cdx.ComponentTypeFile,
				Name:        path,
				Description: file.description,
				Licenses:    file.licenses,
				Hashes:      &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(data))}},
			})
		}
	}
	return components, nil
}
