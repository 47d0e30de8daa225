package manifest

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

func TestMissingRules(t *testing.T) {
	const nothing, unclear = "-", ""
	for _, tt := range []struct{ value, outbound, want string }{
		{"postgres://app:pw@DB.example.com/shop\r\n", "", "tcp://db.example.com:5432"},
		{"postgresql+psycopg://app:p@ss@db.example.com:6432/shop", "tcp://db.example.com:5432", "tcp://db.example.com:6432"},
		{"postgres://db.example.com", "* https://db.example.com fn:db", "tcp://db.example.com:5432"},
		{"postgres://db.example.com", "tcp://*.example.com:5432", nothing},
		{"postgres:///shop?host=db.example.com&port=6000", "", "tcp://db.example.com:6000"},
		{"jdbc:mysql://[2001:db8::1]/shop?password=pw", "", "tcp://[2001:db8::1]:3306"},
		{"sqlserver://db.example.com;password=pw", "", "tcp://db.example.com:1433"},
		{"rediss://:pw@cache.example.com", "", "tcp://cache.example.com:6379"},
		{"amqps://mq.example.com", "", "tcp://mq.example.com:5671"},
		{"mongodb://app:pw@a.example.com,b.example.com:27018/", "tcp://a.example.com:27017", "tcp://b.example.com:27018"},
		{"mongodb+srv://app:pw@main.x1.example.net/", "", "tcp://*.x1.example.net:27017"},
		{"mongodb+srv://app:pw@main.x1.example.net/", "tcp://*.example.net:27017", nothing},
		{"mongodb+srv://app:pw@main.x1.example.net/", "tcp://main.x1.example.net:27017 tcp://a.x1.example.net:27017", nothing},
		{"libsql://shop.example.com?authToken=pw", "", "https://shop.example.com"},
		{"libsql://shop.example.com", "*", nothing},
		{"redis://localhost", "", "tcp://localhost:6379"},

		// A part of the password looks like a host or a port.
		{"postgres://app:1234/5@db.example.com/shop", "", unclear},
		{"postgres://app:p@ss#word@db.example.com/shop", "", unclear},
		{"postgres://db.example.com/shop?password=p@ss", "", unclear},
		{"redis://:password", "", unclear},
		{"mysql://app:pw@tcp(db.example.com:3306)/shop", "tcp://db.example.com:3306", nothing},

		{"postgres:///shop?host=/run/postgresql", "", nothing},
		{"postgres://%2Frun%2Fpostgresql/shop", "", nothing},
		{"prisma+postgres://accelerate.example.com", "", nothing},
		{"sqlite:///app.db", "", nothing},
		{"http://main.sql.internal", "", nothing},
		{"postgres", "", nothing},
	} {
		m := &perigee.Manifest{Outbound: strings.Fields(tt.outbound)}
		got := nothing
		if rules, ok := MissingDatabaseRules(m, map[string]string{"URL": tt.value})["URL"]; ok {
			got = strings.Join(rules, " ")
		}
		if got != tt.want {
			t.Errorf("%q with outbound %q: got %q, want %q", tt.value, tt.outbound, got, tt.want)
		}
	}
}

func TestContainerNeedsNoRuleForItsOwnServer(t *testing.T) {
	m := &perigee.Manifest{Container: &perigee.Container{}}
	if got := MissingDatabaseRules(m, map[string]string{"A": "redis://localhost", "B": "postgres://127.0.0.1/shop"}); len(got) > 0 {
		t.Errorf("got %v", got)
	}
}

func FuzzPrintedRulesSuffice(f *testing.F) {
	f.Add("mongodb+srv://app:pw@main.x1.example.net/")
	f.Add("postgres://app:pw@a.example.com,[::1]:1/shop?port=2")
	f.Fuzz(func(t *testing.T, value string) {
		values := map[string]string{"URL": value}
		rules := MissingDatabaseRules(&perigee.Manifest{}, values)["URL"]
		for _, rule := range rules {
			if _, err := origin.ParseRule(rule); err != nil {
				t.Skip() // such as HTTPS for an internal name
			}
		}
		if left := MissingDatabaseRules(&perigee.Manifest{Outbound: rules}, values)["URL"]; len(left) > 0 {
			t.Errorf("with %q, %q is still missing", rules, left)
		}
	})
}
