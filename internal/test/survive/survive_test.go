package survive

import (
	"io"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestAcknowledgedWritesSurvivePowerCuts(t *testing.T) {
	need.LongOrRace(t)
	w, err := NewWorld(io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	got, err := w.PowerCuts(t.Context(), 1, 250)
	if err != nil {
		t.Fatal(err)
	}
	if got.Lost > 0 || got.Acked < 250 {
		t.Errorf("%d of %d acknowledged writes lost in %d power cuts: %q", got.Lost, got.Acked, got.Cuts, got.Failures)
	}
}

func TestBitFlipsAreDetectedAndNeverServed(t *testing.T) {
	need.LongOrRace(t)
	w, err := NewWorld(io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	got, err := w.FlipBits(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got.CorruptServed+got.Crashes+got.Undetected > 0 || got.Flips < 100 {
		t.Errorf("of %d flipped bits %d were served, %d fatal, %d not noticed: %q", got.Flips, got.CorruptServed, got.Crashes, got.Undetected, got.Failures)
	}
	t.Logf("%d flips", got.Flips)
}
