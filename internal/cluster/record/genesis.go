package record

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/perigee-edge/perigee"
)

// Epoch is the period from a cluster's creation or restore until its next restore.
type Epoch struct {
	Number  uint32         // starts at 1 and appears in every record
	ID      perigee.Digest // ID of the epoch's genesis record
	Raw     []byte         // the encoded genesis record
	Genesis *Genesis
	End     HLC // the latest valid timestamp for records of this epoch
}

// OpenGenesis decodes a genesis record, verifies its self-signature and returns all epochs, oldest first. The caller
// must establish that the record is trustworthy, for example by comparing its ID with an expected one.
func OpenGenesis(encoded []byte) ([]Epoch, error) {
	var epochs []Epoch
	for raw, end := encoded, HLC(math.MaxUint64); raw != nil; {
		e, err := decodeEpoch(raw, end)
		if err != nil {
			return nil, fmt.Errorf("genesis record: %w", err)
		}
		epochs = append(epochs, e)
		raw, end = e.Genesis.PreviousGenesis, e.Genesis.Until
	}
	slices.Reverse(epochs)
	for i, e := range epochs {
		if int(e.Number) != i+1 || e.Genesis.Cluster != epochs[0].Genesis.Cluster {
			return nil, fmt.Errorf("genesis record: inconsistent restore history: epoch %d of cluster %s cannot follow %d epochs of cluster %s", e.Number, e.Genesis.Cluster, i, epochs[0].Genesis.Cluster)
		}
	}
	return epochs, nil
}

// decodeEpoch decodes and verifies the genesis record of an epoch whose last valid timestamp is end.
func decodeEpoch(raw []byte, end HLC) (e Epoch, err error) {
	r, err := Decode(raw)
	if err != nil {
		return e, err
	}
	p, err := r.Open()
	if err != nil {
		return e, err
	}
	g, ok := p.(*Genesis)
	switch {
	case !ok:
		return e, fmt.Errorf("expected a genesis record, got a %s record", r.Kind)
	case r.Cluster != g.Cluster:
		return e, errors.New("the genesis record and its payload have different cluster IDs")
	case (g.PreviousGenesis == nil) != (g.Until == 0) || g.Until >= r.HLC || r.HLC > end:
		return e, errors.New("the genesis record's timestamps overlap with those from before the cluster was restored")
	}
	if err := r.Verify(g.Operator); err != nil {
		return e, err
	}
	return Epoch{Number: r.Epoch, ID: ID(raw), Raw: raw, Genesis: g, End: end}, nil
}
