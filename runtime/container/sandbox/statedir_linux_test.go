package sandbox

import "testing"

func TestStateOfAServiceCountsAsData(t *testing.T) {
	for file, want := range map[string]string{
		"/var/lib/radicale/collections/ada/event.ics": "/var/lib/radicale",
		"/home/user/work/Untitled.ipynb":              "/home/user/work",
		"/notes/plan.md":                              "/notes",
		"/var/lib/dokuwiki/data/pages/start.txt":      "/var/lib/dokuwiki/data",
		"/var/lib/phpbb3/store/a":                     "/var/lib/phpbb3",
		"/var/lib/tomcat10/uploads/a":                 "/var/lib/tomcat10/uploads",
		"/var/lib/tomcat10/work/index_jsp.class":      "",
		"/var/lib/php/sessions/sess_1":                "",
		"/var/lib/nginx/body/0000000001":              "",
		"/var/lib/shop/server.pid":                    "",
	} {
		if got := uploadDirOf(file); got != want {
			t.Errorf("uploadDirOf(%q) = %q, want %q", file, got, want)
		}
	}
}
