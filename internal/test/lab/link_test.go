package lab

import (
	"testing"
	"time"
)

func TestBurstsReplaceTheLossRatePeriodically(t *testing.T) {
	bursts := LossBursts{Every: 25 * time.Second, Length: 2 * time.Second, Loss: 0.05}
	l := link{LinkConfig: LinkConfig{Loss: 0.001, Bursts: bursts}, configured: time.Unix(0, 0)}
	for second, want := range map[int64]float64{0: 0.05, 1: 0.05, 2: 0.001, 24: 0.001, 25: 0.05, 27: 0.001} {
		if got := l.lossAt(time.Unix(second, 0)); got != want {
			t.Errorf("after %d s, the loss is %v, want %v", second, got, want)
		}
	}
}
