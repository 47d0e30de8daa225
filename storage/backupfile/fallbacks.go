package backupfile

import (
	"bufio"
	"io"

	"github.com/perigee-edge/perigee"
)

const failedRolloutsMagic = "perigee fallbacks v1\n"

// Fallback records that the rollout of a function's live revision had failed, so an earlier revision was serving.
// The cluster's records do not show this, because each node keeps its own canary results.
type Fallback struct {
	Function string             `json:"function"`
	Failed   perigee.RevisionID `json:"failed"`
	Serving  perigee.RevisionID `json:"serving"`
}

// Fallbacks adds the failed rollouts, if there are any.
func (b *Writer) Fallbacks(list []Fallback) error {
	if len(list) == 0 {
		return nil
	}
	return b.writeNote(failedRolloutsMagic, list)
}

// ReadFallbacks decodes a bundle entry written by Writer.Fallbacks. For any other bundle, it consumes the first
// bytes and returns nil.
func ReadFallbacks(r io.Reader) ([]Fallback, error) {
	return readNote[[]Fallback](bufio.NewReader(r), failedRolloutsMagic, "list of failed rollouts")
}
