package edgeproxy

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestFirstSocketToPlacedObjectsStaysInItsRegion(t *testing.T) {
	for name, c := range map[string]struct {
		objects string
		policy  perigee.Policy
		want    perigee.NodeID
	}{
		"placed":         {perigee.ObjectsNearUsers, perigee.Policy{}, entryID},
		"at the primary": {perigee.ObjectsAtPrimary, perigee.Policy{}, workerID},
		"forbidden":      {perigee.ObjectsNearUsers, perigee.Policy{Forbid: []string{"wdc"}}, workerID},
		"preference":     {perigee.ObjectsNearUsers, perigee.Policy{Prefer: []string{"node:" + workerID}}, workerID},
		"no more copies": {perigee.ObjectsNearUsers, perigee.Policy{Max: 1}, workerID},
	} {
		t.Run(name, func(t *testing.T) {
			w, ca := newWorld(entryID+":absent", workerID), newCA(t)
			w.change(func(m *perigee.Manifest) {
				m.Objects, m.ObjectPlacement, m.Placement = map[string]perigee.ObjectClass{"Room": {}}, c.objects, c.policy
			})
			w.setPrimary(workerID)
			entry, _ := servingIn(t, w, ca, quicHop, wsLocal(), func(cfg *Config) { cfg.Local = wsLocal() })
			ws, resp := openWS(t, entry, ca, 1)
			defer ws.Close()
			receipt, err := ParseReceipt(resp.Header.Get("Perigee-Receipt"))
			if err != nil || receipt.Node != c.want {
				t.Errorf("the handshake has the receipt %+v, %v; want the node %s", receipt, err, c.want)
			}
		})
	}
}
