package bundle

import (
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// Functions share layers, and every key can read the digests in a manifest. A digest therefore gives no access. Each
// layer also has a key, a second hash that only someone with the content can compute. A manifest has the hash of that key
// and its function's name as a proof, which is worthless for any other function.

// ErrLayerProof means that a manifest names a layer whose content its author did not have.
var ErrLayerProof = errors.New("the revision does not prove that its author has this layer: deploy the function again from its image")

// NewLayerKey returns the hash from which digest.FromHash gets the key of the layer that was written to it.
func NewLayerKey() hash.Hash {
	h := digest.New()
	io.WriteString(h, "perigee layer key v1\x00")
	return h
}

// LayerProof returns the value of perigee.Layer.Proof for a function.
func LayerProof(key perigee.Digest, function string) perigee.Digest {
	return digest.Sum(append(key[:], function...))
}

// layerFacts is what reading a stored layer has revealed.
type layerFacts struct {
	key  perigee.Digest
	size int64
}

// CheckLayer returns nil if a layer is stored and the function may use it. The first call for a layer reads all of it.
func (s *Store) CheckLayer(function string, l perigee.Layer) error {
	facts, err := s.Layers.factsOf(l.Digest)
	if err != nil {
		return err
	}
	if LayerProof(facts.key, function) != l.Proof || facts.size != int64(l.Size) {
		return fmt.Errorf("layer %s: %w", l.Digest.Short(), ErrLayerProof)
	}
	return nil
}

func (s *Store) factsOf(d perigee.Digest) (layerFacts, error) {
	if facts, ok := s.layerFacts.Load(d); ok && s.Has(d) {
		return facts.(layerFacts), nil
	}
	facts, err, _ := s.layerReads.Do(d.String(), func() (any, error) {
		r, size, err := s.Open(d)
		if err != nil {
			return layerFacts{}, err
		}
		defer r.Close()
		h := NewLayerKey()
		if _, err := io.Copy(h, r); err != nil {
			return layerFacts{}, err
		}
		facts := layerFacts{digest.FromHash(h), size}
		s.layerFacts.Store(d, facts)
		return facts, nil
	})
	return facts.(layerFacts), err
}

// MissingLayers returns the layers of a manifest that are not stored.
func (s *Store) MissingLayers(m *perigee.Manifest) (missing []perigee.Layer) {
	for _, l := range m.Layers() {
		if !s.Layers.Has(l.Digest) {
			missing = append(missing, l)
		}
	}
	return missing
}

// HasRevision reports whether a revision's bundle and all of its layers are stored.
func (s *Store) HasRevision(rev *perigee.Revision) bool {
	return s.Has(rev.Bundle) && len(s.MissingLayers(&rev.Manifest)) == 0
}

// Path returns the file of a blob, for a reader that verifies the content itself.
func (s *Store) Path(d perigee.Digest) string { return s.blobPath(d) }
