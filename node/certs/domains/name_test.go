package domains

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

var accepted = map[string]string{
	"shop.example.com":            "shop.example.com",
	"Shop.EXAMPLE.com.":           "shop.example.com",
	"\ufeff shop.example.com\r\n": "shop.example.com",
	"example.co.uk":               "example.co.uk",
	"anna.github.io":              "anna.github.io",
	"tea.example":                 "tea.example",
	"1.example.com":               "1.example.com",
	"Bücher.example":              "xn--bcher-kva.example",
	"XN--BCHER-KVA.example":       "xn--bcher-kva.example",
	"faß.de":                      "xn--fa-hia.de",
	"例え。テスト。":                     "xn--r8jz45g.xn--zckzah",
}

var refused = map[string]string{
	" ":                                "empty",
	"https://shop.example.com":         "is a URL",
	"shop.example.com/cart":            "is a URL",
	"anna@example.com":                 "email address",
	"shop.example.com:443":             "port",
	"192.0.2.1":                        "is an IP address",
	"[2001:db8::1]":                    "is an IP address",
	"１９２.０.２.１":                        "like an IP address",
	"0x7f.0x1":                         "like an IP address",
	"*.example.com":                    "wildcard",
	"co.uk":                            "public suffix",
	"GitHub.io.":                       "public suffix",
	"com":                              "not a complete domain",
	"localhost":                        "internal",
	"db.Internal.":                     "internal",
	"printer.lan":                      "internal",
	".":                                "not a valid",
	"example.com..":                    "not a valid",
	".example.com":                     "not a valid",
	"a b.example.com":                  "not a valid",
	"_a.example.com":                   "not a valid",
	"-a.example.com":                   "not a valid",
	"a\xff.example.com":                "not a valid",
	"xn--a.example.com":                "not a valid",
	strings.Repeat("a", 64) + ".com":   "not a valid",
	strings.Repeat("a.", 126) + "com":  "not a valid",
	strings.Repeat("ü", 1000) + ".com": "too long",
}

func TestParseNormalizesNames(t *testing.T) {
	for text, want := range accepted {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("Parse(%q) = %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestParseSaysWhatIsWrong(t *testing.T) {
	for text, want := range refused {
		if got, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%.80q) = %q, %v, want an error with %q", text, got, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, texts := range []map[string]string{accepted, refused} {
		for text := range texts {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		host, err := Parse(text)
		if err != nil {
			return
		}
		if again, err := Parse(host); again != host || perigee.CheckHost(host) != nil {
			t.Errorf("Parse(%q) = %q, which parses as %q, %v", text, host, again, err)
		}
	})
}

func TestRegisteredDomainsOfClusterAndRoutesAreReserved(t *testing.T) {
	routes := []perigee.Route{{Host: "www.example.co.uk"}, {Host: "*.tenants.example.org"}, {Host: "*.github.io"}, {Host: "shop"}, {Host: "*.co.uk"}}
	shop := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "shop", Routes: routes}}}
	d := perigee.NewDesired(perigee.Desired{Domain: "fn.example.com", Functions: map[string]*perigee.Function{"shop": shop}})

	for host, want := range map[string]string{
		"example.com":       "example.com",
		"a.b.example.com":   "example.com",
		"pay.example.co.uk": "example.co.uk",
		"pay.example.org":   "example.org",
		"a.anna.github.io":  "github.io",
		"myexample.com":     "",
		"other.co.uk":       "",
		"tea.shop":          "",
	} {
		if got, reserved := Reserved(d, host); got != want || reserved != (want != "") {
			t.Errorf("Reserved(%q) = %q, %v, want %q", host, got, reserved, want)
		}
	}
}

func TestIsApex(t *testing.T) {
	for host, want := range map[string]bool{"example.com": true, "example.co.uk": true, "www.example.com": false} {
		if got := IsApex(host); got != want {
			t.Errorf("IsApex(%q) = %v", host, got)
		}
	}
}
