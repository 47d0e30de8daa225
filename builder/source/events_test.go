package source

import "testing"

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
		if p.hasModule(eventTrackingModule) != c.tracks {
			t.Errorf("%+v: tracking %t", c, p.hasModule(eventTrackingModule))
		}
	}
}
