package backup

import (
	"bytes"
	"encoding/json"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

const (
	failedRolloutsMagic       = "perigee fallbacks v1\n"
	maxFailedRolloutListBytes = 16 << 20
)

// Fallback records that the rollout of a function's live revision had failed, so an earlier revision was serving.
// The cluster's records do not show this, because each node keeps its own canary results.
type Fallback struct {
	Function string             `json:"function"`
	Failed   perigee.RevisionID `json:"failed"`
	Serving  perigee.RevisionID `json:"serving"`
}

// Fallbacks adds the failed rollouts, if there are any. They are stored as a bundle entry that no revision refers
// to, because older releases skip such a bundle but reject an unknown kind of entry.
func (b *Writer) Fallbacks(list []Fallback) error {
	if len(list) == 0 {
		return nil
	}
	content := bytes.NewBufferString(failedRolloutsMagic)
	if err := json.NewEncoder(content).Encode(list); err != nil {
		return err
	}
	return b.Bundle(digest.Sum(content.Bytes()), int64(content.Len()), content)
}

// ReadFallbacks decodes a bundle entry written by Writer.Fallbacks. For any other bundle, it consumes the first
// bytes and returns nil.
func ReadFallbacks(r io.Reader) (list []Fallback, err error) {
	start, err := io.ReadAll(io.LimitReader(r, int64(len(failedRolloutsMagic))))
	if err != nil || string(start) != failedRolloutsMagic {
		return nil, err
	}
	if err := json.NewDecoder(io.LimitReader(r, maxFailedRolloutListBytes)).Decode(&list); err != nil {
		return nil, invalidBackupError("invalid list of failed rollouts: %v", err)
	}
	return list, nil
}
