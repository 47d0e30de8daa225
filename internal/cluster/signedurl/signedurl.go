// Package signedurl defines the URLs with which a client transfers one blob without running the function:
//
//	ROUTE/.well-known/perigee/blob/NAME?perigee-signature=FUNCTION.GRANT.MAC
//
// GRANT is a Grant in JSON, and MAC is the HMAC-SHA256 of the text before it, both in unpadded Base64 for URLs. NAME only gives
// a saved file its name. The key is not in the path, where a browser would normalize it, and the MAC is in the query, which no
// log records.
package signedurl

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/url"
	"path"
	"strings"

	"github.com/perigee-edge/perigee"
)

const (
	directory = "/.well-known/perigee/blob/"
	parameter = "perigee-signature"
)

var encoding = base64.RawURLEncoding.Strict()

// Grant is what a URL allows. URLs outlive upgrades, so its JSON encoding is a stored format.
type Grant struct {
	Store       string `json:"s"` // the stored name, which a renamed store keeps
	Key         string `json:"k"`
	Expires     int64  `json:"e"`           // in Unix seconds
	Upload      bool   `json:"u,omitempty"` // the URL allows PUT instead of GET and HEAD
	MaxSize     int64  `json:"m,omitempty"` // the size limit of an upload
	IfAbsent    bool   `json:"a,omitempty"` // an upload cannot replace an object
	ContentType string `json:"t,omitempty"` // this type replaces the uploader's, or the object's
	Filename    string `json:"f,omitempty"` // a download is saved under this name
}

// Matches reports whether a URL claims to be signed for a function. All others belong to the function's code, even with
// the same path.
func Matches(fn *perigee.Function, u *url.URL) bool {
	return len(fn.Live.Manifest.Blobs) > 0 && strings.Contains(u.Path, directory) && strings.Contains(u.RawQuery, parameter+"="+fn.Name+".")
}

// Sign returns the path and the query of a URL below the path of a route.
func Sign(function, route string, g Grant, secret []byte) string {
	encoded, _ := json.Marshal(g) // all fields can be encoded
	text := function + "." + encoding.EncodeToString(encoded)
	u := url.URL{Path: strings.TrimSuffix(route, "/") + directory + nameOf(g.Key), RawQuery: parameter + "=" + text + "." + mac(text, secret)}
	return u.RequestURI()
}

func nameOf(key string) string {
	name := path.Base(key)
	if strings.Trim(name, "./") == "" || strings.ContainsFunc(name, func(c rune) bool { return c < ' ' || c == '\\' }) {
		return "file"
	}
	return name
}

func mac(text string, secret []byte) string {
	h := hmac.New(sha256.New, secret)
	h.Write([]byte(text))
	return encoding.EncodeToString(h.Sum(nil))
}

// Claim is a Grant that has not been verified.
type Claim struct {
	Grant
	text, mac string
}

// Parse returns nil for a malformed URL, and for one of another function.
func Parse(function string, u *url.URL) *Claim {
	parts := strings.SplitN(u.Query().Get(parameter), ".", 3)
	if len(parts) != 3 || parts[0] != function {
		return nil
	}
	c := &Claim{text: parts[0] + "." + parts[1], mac: parts[2]}
	encoded, err := encoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(encoded, &c.Grant) != nil || !strings.HasSuffix(u.Path, directory+nameOf(c.Key)) {
		return nil
	}
	return c
}

// SignedBy reports whether the claim was signed with a secret. Nothing is signed with an empty one.
func (c *Claim) SignedBy(secret []byte) bool {
	return len(secret) > 0 && hmac.Equal([]byte(c.mac), []byte(mac(c.text, secret)))
}
