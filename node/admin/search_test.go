package admin

import (
	"net/url"
	"testing"
	"time"
)

func TestSearchSelectsWhatAPersonWouldType(t *testing.T) {
	const host, id, path = "xn--mnchen-3ya.example", "cafe404012345678", "/M%C3%BCller/jane%40example.com/%C3%A9%C"
	for query, want := range map[string]bool{
		"host=München.example":  true,
		"host=munchen.example":  false,
		"text=müller":           true,
		"text=jane@example.com": true,
		"text=jane%2540":        true,
		"text=" + id:            true,
		"text=CAFE4040":         true,
		"text=cafe":             false,
		"text=404":              false,
	} {
		v, _ := url.ParseQuery(query)
		s, err := ParseSearch(v)
		if got := s.Matches(time.Now(), host, id, path); got != want || err != nil {
			t.Errorf("%s: got %v, %v", query, got, err)
		}
	}
}
