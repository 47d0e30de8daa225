package kv_test

import (
	"io"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestObjectsInCell0KeepTheirJurisdictionAfterRemovalAndRestore(t *testing.T) {
	withCells(t, func(w *cellWorld) {
		ctx, global := w.t.Context(), w.View().Desired.Functions["chat"]
		resident := &perigee.Function{Name: "chat", Live: new(*global.Live)}
		resident.Live.Manifest.Placement.Residency = []string{"eu27"}
		setFunctions := func(all map[string]*perigee.Function) {
			w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions = all })
		}
		wantRefusal := func(err error) {
			w.t.Helper()
			if err == nil || !strings.Contains(err.Error(), "residency") {
				w.t.Errorf("got %v, want a refusal", err)
			}
		}
		setFunctions(map[string]*perigee.Function{"chat": resident})
		w.put("anywhere", "1")
		w.must(w.states["wdc"].CheckKeepsJurisdictions(ctx, global))
		w.put("eu-room", "1")
		var parts [][]byte
		w.must(w.states["fra"].Dump(ctx, "chat", func(part []byte) error {
			parts = append(parts, append([]byte(nil), part...))
			return nil
		}))

		setFunctions(nil)
		wantRefusal(w.states["wdc"].CheckKeepsJurisdictions(ctx, global))
		w.must(w.states["wdc"].CheckKeepsJurisdictions(ctx, resident))

		w.Stop("wdc") // so fra stays the primary
		setFunctions(map[string]*perigee.Function{"chat": global})
		_, err := w.states["fra"].Replace(ctx, "chat", func() (part []byte, err error) {
			if len(parts) == 0 {
				return nil, io.EOF
			}
			part, parts = parts[0], parts[1:]
			return part, nil
		})
		wantRefusal(err)
	})
}
