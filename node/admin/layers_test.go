package admin

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// flakyLayerNode has gained some slices of a layer at each offer, and is unreachable for a while after the first.
type flakyLayerNode struct {
	layer        perigee.Layer
	stored, gain int
	offers       int
	backAt       time.Time
}

func (n *flakyLayerNode) RoundTrip(*http.Request) (*http.Response, error) {
	if n.offers > 0 && time.Now().Before(n.backAt) {
		return nil, errors.New("unreachable")
	}

	missing := MissingLayers{Node: "fra-1"}
	if n.stored < digest.SliceCount(int64(n.layer.Size)) {
		missing.FirstSlice = map[perigee.Digest]int{n.layer.Digest: n.stored}
	}
	n.offers, n.stored = n.offers+1, n.stored+n.gain

	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(missing)
	return w.Result(), err
}

func TestLayerUploadRetriesWhileItProgressesOrTimeRemains(t *testing.T) {
	for name, c := range map[string]struct {
		gain     int
		outage   time.Duration
		offers   int
		succeeds bool
	}{
		"many interruptions": {gain: 1, offers: 11, succeeds: true},
		"no progress":        {offers: maxFruitlessUploads},
		"short outage":       {gain: 10, outage: 4 * time.Minute, offers: 2, succeeds: true},
		"long outage":        {gain: 10, outage: 6 * time.Minute, offers: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			layer := perigee.Layer{Digest: digest.FromHash(digest.New()), Size: 10 * digest.SliceSize}
			node := &flakyLayerNode{layer: layer, gain: c.gain, backAt: time.Now().Add(c.outage)}
			u := &layerUpload{
				client:   NewClient(node, "fra-1"),
				layers:   []perigee.Layer{layer},
				open:     func(perigee.Digest) (io.ReadSeekCloser, error) { return nil, errors.New("interrupted") },
				progress: func(DeployEvent) {},
			}

			err := u.run(t.Context(), 5*time.Minute)
			if (err == nil) != c.succeeds || node.offers != c.offers {
				t.Errorf("%s: %d offers, want %d: %v", name, node.offers, c.offers, err)
			}
		})
	}
}
