package bundle

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

const (
	containerEntryName     = "perigee/container.json"
	maxContainerEntryBytes = 1 << 20
)

// LambdaEmulator is the program that Lambda images start when they run outside Lambda.
const LambdaEmulator = "aws-lambda-rie"

// Messages that both the builder and the nodes give.
const (
	LambdaEmulatorWarning = `the image starts AWS's Lambda emulator, which takes raw events from anyone: set container.protocol = "lambda", or "http" if you want that server`
	KeepDataAdvice        = "add [sql.main] to perigee.toml and open http://main.sql.internal with a libSQL client, or use an external database; keep uploads in [blob] or S3"
)

// Process says how to start a container. It is the image's configuration with the manifest's keys applied. An image's
// variables may be confidential, so they are in the bundle and not in the manifest, which every node can read.
type Process struct {
	Entrypoint []string `json:"entrypoint,omitempty"` // the arguments are Entrypoint followed by Command
	Command    []string `json:"command,omitempty"`
	Env        []string `json:"env,omitempty"`         // the image's variables, as NAME=VALUE
	Dir        string   `json:"dir"`                   // the absolute working directory
	User       string   `json:"user,omitempty"`        // the image's USER, such as "node" or "1000:1000"; "" = root
	StopSignal string   `json:"stop_signal,omitempty"` // the image's STOPSIGNAL; "" = SIGTERM
	Port       int      `json:"port"`
}

// containerEntry is the content of containerEntryName.
type containerEntry struct {
	Function  string             `json:"function"`
	Processes map[string]Process `json:"processes"` // by architecture
	Images    []perigee.Image    `json:"images"`    // repeats the manifest, so that the bundle's digest identifies the code
}

// PackContainer builds the archive of a container function. layerFiles locates the layers that the manifest lists.
func PackContainer(m *perigee.Manifest, processes map[string]Process, layerFiles map[perigee.Digest]string) (*Archive, error) {
	entry, err := json.Marshal(containerEntry{Function: m.Name, Processes: processes, Images: m.Container.Images})
	if err != nil {
		return nil, err
	}
	size := int64(len(entry))
	if size > maxContainerEntryBytes {
		return nil, fmt.Errorf("the image's command and variables have %d bytes, and the limit is %d: move data into files", size, maxContainerEntryBytes)
	}
	content, err := encodeEntryHeaders(containerEntryName, size)
	if err != nil {
		return nil, err
	}
	content = append(content, entry...)
	content = append(content, make([]byte, roundUpToBlock(size)-size+2*tarBlockSize)...)
	return &Archive{Digest: digest.Sum(content), Size: int64(len(content)), content: content, layerFiles: layerFiles}, nil
}

// OpenLayer opens a layer of the archive's image on the author's machine.
func (a *Archive) OpenLayer(d perigee.Digest) (io.ReadSeekCloser, error) {
	file, ok := a.layerFiles[d]
	if !ok {
		return nil, fmt.Errorf("the image has no layer %s", d.Short())
	}
	return os.Open(file)
}

// scanContainer reads the content of containerEntryName.
func (s *archiveScanner) scanContainer(size int64) error {
	if size > maxContainerEntryBytes {
		return fmt.Errorf("entry %q: it has %d bytes, the limit is %d", containerEntryName, size, maxContainerEntryBytes)
	}
	var text bytes.Buffer
	if err := s.copyContent(&text, size); err != nil {
		return err
	}
	if err := json.Unmarshal(text.Bytes(), &s.container); err != nil {
		return fmt.Errorf("entry %q: %w", containerEntryName, err)
	}
	if len(s.container.Processes) == 0 {
		return fmt.Errorf("entry %q: it describes no process", containerEntryName)
	}
	return nil
}

// CheckContainer returns an error unless the bundle was packed for the function and the images of a manifest, or neither
// is a container's.
func (b *Bundle) CheckContainer(m *perigee.Manifest) error {
	if m.Container == nil && b.Processes == nil {
		return nil
	}
	if m.Container == nil || b.containerFunction != m.Name {
		return fmt.Errorf("the bundle was not packed for this manifest of %s: deploy the function again", m.Name)
	}
	for _, image := range m.Container.Images {
		p := b.Processes[image.Arch]
		if len(p.Entrypoint)+len(p.Command) == 0 || p.Port < 1 || p.Port > maxPort {
			return fmt.Errorf("the bundle has no valid command and port for %s: deploy the function again", image.Arch)
		}
	}
	return nil
}
