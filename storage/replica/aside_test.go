package replica

import "testing"

func TestOnlyEntriesOfOneLeaderProveThatCopyIsContained(t *testing.T) {
	at := func(index, term uint64, mark uint32) position { return position{index, term, 4, mark} }
	settled := func(p position) Note { return Note{Group: 7, LastWrite: p.Index, Settled: true, Written: p} }
	promotion := Origin{Group: 7, Index: 12, Written: at(10, 2, 99)}

	for name, c := range map[string]struct {
		note   Note
		origin Origin
		want   bool
	}{
		"same last write":          {settled(at(10, 2, 99)), promotion, true},
		"behind":                   {settled(at(8, 2, 99)), promotion, true},
		"no writes":                {settled(position{}), promotion, true},
		"ahead":                    {settled(at(11, 2, 99)), promotion, false},
		"same index, later term":   {settled(at(10, 3, 99)), promotion, false},
		"same term, other leader":  {settled(at(10, 2, 98)), promotion, false},
		"unknown leader":           {settled(at(10, 2, markUnknown)), Origin{Group: 7, Written: at(10, 2, markUnknown)}, false},
		"unapplied commands":       {Note{Group: 7}, promotion, false},
		"fork":                     {Note{Group: 7, Settled: true, Forked: true}, promotion, false},
		"other group":              {Note{Group: 6, Settled: true}, promotion, false},
		"restore":                  {settled(position{}), Origin{Group: 7, Index: 12, Restored: true}, false},
		"promoted by release 0.10": {settled(at(10, 2, 99)), Origin{Group: 7, Index: 12}, false},
	} {
		if got := c.note.IsContainedIn(c.origin); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
