package record

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

func TestOnlyARevisionOfALaterReleaseMayChangeTheTypeOfAKey(t *testing.T) {
	for level, opens := range map[int]bool{feature.Level: false, feature.Level + 1: true} {
		manifest := map[string]any{"env": 1, "name": "shop", "limits": map[string]any{"memory": "auto"}, "feature_level": level}
		payload, err := Marshal(map[string]any{"manifest": manifest})
		if err != nil {
			t.Fatal(err)
		}

		p, err := (&Record{Kind: KindRevision, Payload: payload}).Open()
		if (err == nil) != opens || (opens && p.(*Revision).Manifest.Name != "shop") {
			t.Errorf("level %d: %+v, %v", level, p, err)
		}
	}
}
