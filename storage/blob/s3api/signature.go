package s3api

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	signatureAlgorithm = "AWS4-HMAC-SHA256"
	maxClockSkew       = 15 * time.Minute
)

// signature is what a request says about its Signature Version 4.
type signature struct {
	credential, headers, value string
	date, payloadHash          string
	lifetime                   time.Duration
}

// CheckSignature returns an Error unless a received request is signed or presigned with a secret, for any region. The Server
// compares the body with the signed hash.
func CheckSignature(r *http.Request, secret string, now time.Time) error {
	s := signatureOf(r)
	id, scope, _ := strings.Cut(s.credential, "/")
	signedAt, err := time.Parse("20060102T150405Z", s.date)
	switch {
	case s.value == "" || err != nil:
		return Errorf(http.StatusForbidden, "AccessDenied", "sign the request with Signature Version 4 and the keys that the proxy has printed")
	case id != sqlapi.AccessKeyID:
		return Errorf(http.StatusForbidden, "InvalidAccessKeyId", "the access key ID is %s", sqlapi.AccessKeyID)
	case now.Before(signedAt.Add(-maxClockSkew)) || now.After(signedAt.Add(s.lifetime)):
		return Errorf(http.StatusForbidden, "AccessDenied", "the signature has expired, or the client's clock is wrong")
	}
	signed := strings.Split(s.headers, ";")
	for name := range r.Header { // such a header could turn a presigned upload into a copy of another object
		if strings.HasPrefix(name, "X-Amz-") && name != headerPayloadHash && !slices.Contains(signed, strings.ToLower(name)) {
			return Errorf(http.StatusForbidden, "AccessDenied", "the header %s is not signed", name)
		}
	}
	key := []byte("AWS4" + secret)
	for part := range strings.SplitSeq(scope, "/") {
		key = hmacOf(key, part)
	}
	text := fmt.Sprintf("%s\n%s\n%s\n%x", signatureAlgorithm, s.date, scope, sha256.Sum256([]byte(s.canonicalRequest(r))))
	// With a longer scope, a known signature could serve as the key of another.
	if strings.Count(scope, "/") != 3 || !strings.HasSuffix(scope, "/s3/aws4_request") || !hmac.Equal([]byte(hex.EncodeToString(hmacOf(key, text))), []byte(s.value)) {
		return Errorf(http.StatusForbidden, "SignatureDoesNotMatch", "the signature is wrong: each run of the proxy has a new secret key")
	}
	return nil
}

func signatureOf(r *http.Request) signature {
	if q := r.URL.Query(); q.Get("X-Amz-Algorithm") == signatureAlgorithm {
		seconds, _ := strconv.ParseInt(q.Get("X-Amz-Expires"), 10, 32) // an invalid lifetime has ended
		return signature{
			credential:  q.Get("X-Amz-Credential"),
			headers:     q.Get("X-Amz-SignedHeaders"),
			value:       q.Get("X-Amz-Signature"),
			date:        q.Get("X-Amz-Date"),
			payloadHash: cmp.Or(q.Get(headerPayloadHash), unsignedPayload),
			lifetime:    time.Duration(seconds) * time.Second,
		}
	}
	fields := map[string]string{}
	for field := range strings.SplitSeq(strings.TrimPrefix(r.Header.Get("Authorization"), signatureAlgorithm), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		fields[name] = value
	}
	return signature{
		credential:  fields["Credential"],
		headers:     fields["SignedHeaders"],
		value:       fields["Signature"],
		date:        r.Header.Get("X-Amz-Date"),
		payloadHash: r.Header.Get(headerPayloadHash),
		lifetime:    maxClockSkew,
	}
}

func (s signature) canonicalRequest(r *http.Request) string {
	query := r.URL.Query()
	query.Del("X-Amz-Signature")
	var parameters []string
	for _, name := range slices.Sorted(maps.Keys(query)) {
		for _, value := range query[name] {
			parameters = append(parameters, escape(name)+"="+escape(value))
		}
	}
	lines := []string{r.Method, strings.ReplaceAll(escape(r.URL.Path), "%2F", "/"), strings.Join(parameters, "&")}
	for name := range strings.SplitSeq(s.headers, ";") {
		values := r.Header.Values(name)
		switch name { // net/http takes these out of the header
		case "host":
			values = []string{r.Host}
		case "transfer-encoding":
			values = r.TransferEncoding
		}
		lines = append(lines, name+":"+strings.Join(strings.Fields(strings.Join(values, ",")), " "))
	}
	return strings.Join(append(lines, "", s.headers, s.payloadHash), "\n")
}

func hmacOf(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}
