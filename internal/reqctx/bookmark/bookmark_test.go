package bookmark

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func FuzzPosition(f *testing.F) {
	for _, seed := range []string{"", "-", "mh34-1f", "1-2-3", Unknown.String()} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if p := Parse(text); Parse(p.String()) != p {
			t.Errorf("%q becomes %v, which does not parse to itself", text, p)
		}
	})
}

func FuzzSet(f *testing.F) {
	for _, seed := range []string{"", none, "=", "0000000a=1-2,0000000a=1-3,x"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var first, second Set
		first.AddText(Received, text)
		second.AddText(Written, first.Format(Received))
		if len(first.Positions(Received)) <= maxEntries && first.Format(Received) != second.Format(Written) {
			t.Errorf("%q becomes %q, and then %q", text, first.Format(Received), second.Format(Written))
		}
	})
}

func TestSetRequiresTheLatestPositionUntilItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Set
		shop := KeyOf("shop")
		s.Add(Received, shop, Position{2, 9})
		s.Add(Written, shop, Position{2, 5})
		s.Add(Written, shop, Position{1, 70})
		if p, _ := s.Required(shop); p != (Position{2, 9}) || s.Format(Written) != shop.String()+"=2-5" {
			t.Errorf("required %v, written %s", p, s.Format(Written))
		}
		if _, change := s.Required(KeyOf("blog")); change != 0 {
			t.Error("another function has a requirement")
		}
		time.Sleep(Lifetime + time.Second)
		if _, change := s.Required(shop); change != 0 || s.Format(Received, Written) != none {
			t.Error("the positions have not expired")
		}
	})
}

func TestFullSetSendsAllReadsToThePrimaries(t *testing.T) {
	var s Set
	for i := range 10 * maxEntries {
		s.Add(Written, KeyOf(strconv.Itoa(i)), Position{1, 1})
	}
	if p, _ := s.Required(KeyOf("100")); p != Unknown || len(s.Positions(Written)) > maxEntries+1 {
		t.Errorf("required %v with %d entries", p, len(s.Positions(Written)))
	}
}
