package signedurl

import (
	"net/url"
	"testing"
	"unicode/utf8"
)

func FuzzOnlyTheSignedGrantIsAccepted(f *testing.F) {
	secret := []byte("secret")
	f.Add("a/../b c?#%é", Sign("blog", "/", Grant{Key: "a"}, secret))
	f.Add("..", Sign("shop", "/", Grant{Key: "a"}, nil))
	f.Fuzz(func(t *testing.T, key, other string) {
		if !utf8.ValidString(key) {
			return
		}
		page, grant := &url.URL{Scheme: "https", Host: "shop.example"}, Grant{Store: "files", Key: key, Expires: 1}
		u, err := page.Parse(Sign("shop", "/app/", grant, secret)) // it normalizes the path as a browser does
		if err != nil {
			t.Fatal(err)
		}
		if c := Parse("shop", u); c == nil || c.Grant != grant || !c.SignedBy(secret) || c.SignedBy([]byte("other")) {
			t.Errorf("%s gives %+v", u, c)
		}
		if u, err := url.Parse(other); err == nil {
			if c := Parse("shop", u); c != nil && (c.SignedBy(secret) || c.SignedBy(nil)) {
				t.Errorf("%s is accepted", u)
			}
		}
	})
}
