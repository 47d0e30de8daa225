package replicastats

import "testing"

func TestSavingIsReportedOnlyFromComparableResults(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newClassWorld(seed, false)
		w.set(4250*ms, 4249*ms, Answered)
		w.run(10)
		w.options[0].Data = 1250 * ms
		w.run(1)
		if m := w.Measured(); m.Region != "fra" || m.Nearest != 0 {
			t.Errorf("after one request in Frankfurt: %+v", m)
		}
		w.set(4250*ms, 3260*ms, Answered)
		w.run(100)
		w.set(1250*ms, 260*ms, Answered) // the database becomes faster for everybody
		for range 10 {
			w.run(100)
			if m := w.Measured(); m.Nearest != 0 && m.Nearest-m.Median != 990*ms {
				t.Fatalf("%+v, want a saving of 990 ms or none", m)
			}
		}
		if w.Measured().Nearest == 0 {
			t.Error("the saving is still unknown")
		}
	})
}

func TestRegionThatStandsInIsReported(t *testing.T) {
	w := newClassWorld(1, true)
	w.set(1250*ms, 260*ms, Answered)
	w.run(100)
	w.options[1].Ready = false // as after an ejection
	w.run(20)
	if m := w.Measured(); m.Region != "syd" || m.Median != 1250*ms {
		t.Errorf("while Frankfurt is ejected: %+v", m)
	}
	w.options[1].Ready = true
	w.run(5)
	if m := w.Measured(); m.Region != "fra" {
		t.Errorf("afterwards: %+v", m)
	}
}
