package edgeproxy

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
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
			w, ca := newWorld(entryID+":absent", "tor-1:absent", workerID), newCA(t)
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

func TestSocketToAnObjectAtThePrimaryWaitsForNoDownload(t *testing.T) {
	for name, c := range map[string]struct {
		nodes []string
		cells *perigee.CellRegistry
		want  string
	}{
		"no code in the region": {[]string{entryID + ":absent", "ams-1"}, nil, "fra-1 near-data"},
		"a nearer replica":      {[]string{entryID + ":absent", "sjc-1"}, nil, "fra-1 near-data"},
		"code in the region":    {[]string{entryID + ":cold"}, nil, "wdc-1 cold-nearest"},
		"objects start here":    {[]string{entryID + ":absent", "tor-1:absent"}, nil, "wdc-1 cold-fetch"},
		"a further cell":        {[]string{entryID + ":absent"}, &perigee.CellRegistry{Cells: []perigee.Cell{{Number: 1}}}, "wdc-1 cold-fetch"},
	} {
		t.Run(name, func(t *testing.T) {
			w, ca := newWorld(append(c.nodes, workerID)...), newCA(t)
			w.change(func(m *perigee.Manifest) {
				m.Objects, m.ObjectPlacement = map[string]perigee.ObjectClass{"Room": {}}, perigee.ObjectsNearUsers
			})
			w.setPrimary(workerID)
			w.view.Load().Desired.Primaries["hello"][0].Cells = c.cells
			entry, _ := servingIn(t, w, ca, quicHop, wsLocal(), func(cfg *Config) { cfg.Local = wsLocal() })

			ws, resp := openWS(t, entry, ca, 1)
			defer ws.Close()
			receipt, err := ParseReceipt(resp.Header.Get("Perigee-Receipt"))
			if err != nil {
				t.Fatal(err)
			}
			equal(t, "node and reason", string(receipt.Node)+" "+receipt.Reason, c.want)
		})
	}
}

func TestHandshakeGoesToThePrimaryOnlyIfItsObjectMustBeThere(t *testing.T) {
	for name, c := range map[string]struct {
		third, destination string
		cells              *perigee.CellRegistry
		want               bool
	}{
		"lone nodes":          {"wdc-1", placement.OwnObjects, nil, true},
		"pair at the primary": {"fra-2", placement.OwnObjects, nil, true},
		"pair at the gateway": {"syd-2", placement.OwnObjects, nil, false},
		"no object":           {"wdc-1", placement.OwnState, nil, false},
		"further cell":        {"wdc-1", placement.OwnObjects, &perigee.CellRegistry{Cells: []perigee.Cell{{Number: 1}}}, false},
	} {
		w := newWorld("syd-1", "fra-1", c.third)
		w.setPrimary("fra-1")
		view := w.view.Load()
		view.Desired.Primaries["hello"][0].Cells = c.cells
		fn := view.Desired.Functions["hello"]
		p := placement.Profile{Routes: []placement.RouteProfile{{Name: "GET /", Trips: []placement.RoundTrips{{To: []string{c.destination}, Count: 2}}}}}
		v := &requestState{proxy: &Proxy{cfg: Config{Region: "syd"}}, view: view, fn: fn, routeCost: &p.Costs(fn, view)[0]}
		equal(t, name, v.socketEndsAt("fra-1"), c.want)
		equal(t, name+": the route holds its objects", v.routeCost.FollowsMoreThanObjects(), c.destination == placement.OwnState)
	}
}
