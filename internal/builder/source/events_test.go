package source

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

func TestOnlyProgramsThatCouldShareATransactionTrackEvents(t *testing.T) {
	for _, c := range []struct {
		sql     string
		options Options
		tracks  bool
	}{
		{"begin", Options{}, false},
		{"begin", Options{Shared: true}, true},
		{"SELECT 1; SAVEPOINT a", Options{Single: true}, true},
		{"/* checkout */ BEGIN", Options{Single: true}, true},
		{"SELECT last_insert_rowid()", Options{Single: true}, true},
		{"SELECT begins FROM shows", Options{Single: true}, false},
	} {
		c.options.Platform = Platform{Modules: []string{"d1"}, Data: map[string]any{"config": map[string]any{}}}
		p, err := Bundle(write(t, map[string]string{"app.js": "export default (request, env) => env.DB.exec('" + c.sql + "')"}), "app.js", c.options)
		if err != nil {
			t.Fatal(err)
		}
		if p.hasModule(eventTrackingModule) != c.tracks || feature.EventConnections.InLevel(p.FeatureLevel) != (c.tracks && c.options.Single) {
			t.Errorf("%+v: tracking %t, level %d", c, p.hasModule(eventTrackingModule), p.FeatureLevel)
		}
	}
}

func TestBuildNamesTheRiskOfEventTransactions(t *testing.T) {
	for _, c := range []struct {
		sql     string
		options Options
		warns   bool
	}{
		{"BEGIN", Options{Single: true, EventTransactions: true}, true},
		{"BEGIN", Options{Single: true}, false},
		{"BEGIN", Options{Shared: true, EventTransactions: true}, false},
		{"PRAGMA foreign_keys", Options{Single: true, EventTransactions: true}, false},
	} {
		c.options.Platform = Platform{Modules: []string{"d1"}, Data: map[string]any{"config": map[string]any{}}}
		p, err := Bundle(write(t, map[string]string{"app.js": "export default (request, env) => env.DB.exec('" + c.sql + "')"}), "app.js", c.options)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(strings.Join(p.Notes, " "), "withSession") != c.warns {
			t.Errorf("%+v: %q", c, p.Notes)
		}
	}
}
